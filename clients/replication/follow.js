// Appends the changes of the slot `node` to FOLDER/changes.jsonl. Exits on any error. Arguments: PORT,PORT,... FOLDER
const { once } = require("node:events");
const fs = require("node:fs");
const net = require("node:net");
const { LogicalReplicationService, PgoutputPlugin } = require("pg-logical-replication");

const host = "127.0.0.1";

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function firstOpen(ports) {
  for (const port of ports.split(",").map(Number)) {
    const socket = net.connect(port, host);
    if (await once(socket, "connect").then(() => socket.destroy(), () => false)) return port;
  }
  fail("no port accepts");
}

async function follow(ports, folder) {
  fs.mkdirSync(folder, { recursive: true });
  const file = fs.openSync(`${folder}/changes.jsonl`, "a+");
  // A kill can leave half a line.
  fs.ftruncateSync(file, fs.readFileSync(file).lastIndexOf("\n") + 1);
  const service = new LogicalReplicationService({ host, port: await firstOpen(ports), user: "postgres", database: "postgres" });
  service.on("error", fail);
  service.on("heartbeat", (lsn, _, mustAnswer) => mustAnswer && service.acknowledge(lsn));
  // The library acknowledges each message when this returns.
  service.on("data", (_, change) => {
    const write = (id, row) => fs.appendFileSync(file, JSON.stringify({ table: change.relation.name, id, row }) + "\n");
    const old = change.key ?? change.old;
    // An update of the key deletes the old row too.
    if (old && old.id !== change.new?.id) write(old.id, null);
    if (change.new) write(change.new.id, change.new);
  });
  await service.subscribe(new PgoutputPlugin({ protoVersion: 1, publicationNames: ["p"] }), "node");
  fail("the stream ended");
}

follow(...process.argv.slice(2)).catch(fail);
