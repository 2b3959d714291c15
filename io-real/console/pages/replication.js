// Slots, subscriptions and continuous backups, with their lag.

import { select } from "../api.js";
import { age, count, plural } from "../format.js";
import { Badge, Card, html, Page, Table, useRequest } from "../ui.js";

// An LSN of this cluster grows by 262,144 in a millisecond.
const SLOTS = `
  SELECT slot_name AS name, database, ((pg_current_wal_lsn() - confirmed_flush_lsn) / 262144)::float8 AS lag,
    CASE WHEN wal_status = 'lost' THEN 'lost' WHEN database IS NULL THEN 'keeping changes' WHEN active THEN 'streaming' ELSE 'no consumer' END AS state
  FROM pg_replication_slots ORDER BY 1`;
const SUBSCRIPTIONS = `
  SELECT name, database, state, tables, tables_to_copy, copied_rows, error, 1000 * date_part('epoch', now() - applied_until) AS lag
  FROM shardforge_subscriptions ORDER BY 2, 1 LIMIT 1000`;

const TONES = { streaming: "good", following: "good", copying: "busy", starting: "busy", "no consumer": "warn", lost: "bad", failing: "bad" };
const NAME = ["Name", (row) => html`<code>${row.name}</code>${row.error && html`<small class="alert">${row.error}</small>`}`, "prose"];
const DATABASE = ["Database", (row) => row.database];
const STATE = ["State", (row) => html`<${Badge} tone=${TONES[row.state]}>${row.state}<//>`];
const LAG = ["Lag", (row) => (row.lag == null ? count(null) : age(Number(row.lag))), "number"];
const copies = (row) => html`<small>${count(row.tables_to_copy)} to copy, ${plural(row.copied_rows, "row")} so far</small>`;
const TABLES = ["Tables", (row) => html`${count(row.tables)} ${0 < row.tables_to_copy && copies(row)}`];

const List = ({ title, note, ...table }) => html`<${Card} title=${title} note=${note}>${table.rows && html`<${Table} label=${title} ...${table} />`}<//>`;

export function Replication() {
  const request = useRequest(() => Promise.all([select(SLOTS), select(SUBSCRIPTIONS)]), [], 3000);
  const [slots, subscriptions] = request.data ?? [];
  return html`
    <${Page} title="Replication" request=${request}>
      <${List} title="Slots" note="Changes that go out. The lag is the age of the confirmed position." empty="No consumer has a slot."
        columns=${[NAME, DATABASE, STATE, LAG]} rows=${slots?.filter((row) => row.database)} />
      <${List} title="Subscriptions" note="Changes that come in. The lag is the age of the applied position." empty="There is no subscription."
        columns=${[NAME, DATABASE, TABLES, STATE, LAG]} rows=${subscriptions} />
      <${List} title="Backups" note="The lag is the age of the newest state that can be restored." empty="No backup has a slot."
        columns=${[NAME, STATE, LAG]} rows=${slots?.filter((row) => !row.database)} />
    <//>`;
}
