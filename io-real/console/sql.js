// Reads SQL as far as the console needs it: for colours, and to divide a script into statements.

import { html } from "./ui.js";

/** A longer text has no colours, because each token is an element. */
const COLOURED_MAX = 20_000;

const KEYWORDS = new Set(
  `add all alter analyze and as asc begin between by cascade case check column commit conflict constraint create cross default delete desc
  distinct do drop else end except exists explain false for foreign from full function grant group having if in index inner insert intersect
  into is join key lateral left like limit materialized merge not null offset on or order outer over partition primary recursive references
  returning revoke right rollback select set show table then true truncate union unique update using values view when where with`.split(/\s+/),
);

// An unclosed token reaches the end of the text. `tokens` finds the end of a block comment, because these nest.
const PATTERNS = [
  ["space", /\s+/y],
  ["comment", /--[^\n\r]*|\/\*/y],
  ["string", /[eE]'(?:[^'\\]+|\\[^]|'')*'?|'(?:[^']+|'')*'?|(\$(?:[\p{L}_][\p{L}\d_]*)?\$)[^]*?(?:\1|$)/uy],
  ["name", /"(?:[^"]+|"")*"?/y],
  ["value", /\$\d+|\d+(?:\.\d*)?(?:[eE][+-]?\d+)?/y],
  ["word", /[\p{L}_][\p{L}\d_$]*/uy],
  ["sign", /[^]/uy],
];

function commentEnd(text, from) {
  const marks = /\/\*|\*\//g;
  marks.lastIndex = from;
  for (let depth = 0, mark; (mark = marks.exec(text)); ) {
    depth += mark[0] === "/*" ? 1 : -1;
    if (depth === 0) return marks.lastIndex;
  }
  return text.length;
}

function* tokens(text) {
  for (let start = 0; start < text.length; ) {
    const [kind, pattern] = PATTERNS.find(([, pattern]) => ((pattern.lastIndex = start), pattern.test(text)));
    const end = text.startsWith("/*", start) ? commentEnd(text, start) : pattern.lastIndex;
    yield { kind, start, end, text: text.slice(start, end) };
    start = end;
  }
}

/** Returns the highest `n` of the parameters `$n` in a statement, or 0. */
export function parameterCount(sql) {
  return [...tokens(sql)].reduce((most, { text }) => (/^\$\d{1,5}$/.test(text) ? Math.max(most, Number(text.slice(1))) : most), 0);
}

/** Returns `{sql, start, words}` for each statement. `words` has its tokens in lower case, without comments. */
export function statements(text) {
  const all = [];
  let [open, depth, blocks] = [null, 0, 0];
  for (const token of tokens(text)) {
    if (token.kind === "space" || token.kind === "comment") continue;
    const word = token.text.toLowerCase();
    if (word === ";" && depth <= 0 && blocks === 0) {
      [open, depth] = [null, 0];
      continue;
    }
    if (!open) all.push((open = { start: token.start, words: [] }));
    depth += Number(word === "(") - Number(word === ")");
    // The body of a routine after BEGIN ATOMIC has semicolons.
    if ((word === "atomic" && open.words.at(-1) === "begin") || (word === "case" && 0 < blocks)) blocks += 1;
    else if (word === "end" && 0 < blocks) blocks -= 1;
    open.words.push(word);
    open.end = token.end;
  }
  return all.map(({ start, end, words }) => ({ sql: text.slice(start, end), start, words }));
}

/** Whether EXPLAIN takes the statement. */
export const hasPlan = (sql) => /^[\s(]*(select|with|values|table|insert|update|delete|merge)\b/i.test(sql);

/** Returns the parts of a text, with an element around each one that has a colour. */
export function coloured(text) {
  if (COLOURED_MAX < text.length) return text;
  return Array.from(tokens(text), (token) => {
    const kind = KEYWORDS.has(token.text.toLowerCase()) ? "keyword" : token.kind;
    return ["keyword", "string", "value", "comment"].includes(kind) ? html`<span class="sql-${kind}">${token.text}</span>` : token.text;
  });
}

/** A statement in colours. With `short` it has at most two lines. */
export const Sql = ({ text, short }) => html`<code class="sql ${short ? "short" : ""}">${coloured(short ? text.slice(0, 400) : text)}</code>`;
