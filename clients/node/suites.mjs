// Each suite creates, migrates, writes, reads, reflects and drops: node suites.mjs NAME
import { deepStrictEqual as equal, rejects } from "node:assert";
import { execFileSync } from "node:child_process";
import { createRequire } from "node:module";

const require = createRequire(import.meta.url);
const url = process.env.DATABASE_URL;

const suites = {
  async pg() {
    const db = new (require("pg").Pool)();
    await db.query("create table t (id serial primary key, at timestamptz, tags text[]); alter table t add data jsonb");
    const row = { id: 1, at: new Date(1e12), tags: ["a,b"], data: { k: [1] } };
    const insert = { name: "insert", text: "insert into t values ($1, $2, $3, $4) returning *", values: Object.values(row) };
    equal((await db.query(insert)).rows, [row]);
    await rejects(db.query(insert), { code: "23505", constraint: "t_pkey" });
    await db.query("drop table t");
    await db.end();
  },

  async knex() {
    const db = require("knex")({ client: "pg", connection: url });
    const migration = {
      up: (db) => db.schema
        .createTable("t", (t) => { t.increments(); t.string("name").unique(); t.enu("kind", ["a", "b"]); t.timestamps(true, true); })
        .alterTable("t", (t) => { t.text("name").notNullable().alter(); t.integer("parent").references("t.id"); }),
      down: (db) => db.schema.dropTable("t"),
    };
    const migrationSource = { getMigrations: async () => ["one"], getMigrationName: String, getMigration: () => migration };
    await db.migrate.latest({ migrationSource });
    for (const kind of ["a", "b"]) await db("t").insert({ name: "x", kind }).onConflict("name").merge();
    equal(await db("t").pluck("kind"), ["b"]);
    equal((await db("t").columnInfo()).name.type, "text");
    await db.migrate.rollback({ migrationSource });
    equal(await db.schema.hasTable("t"), false);
    await db.destroy();
  },

  async sequelize() {
    const { Sequelize, DataTypes: types } = require("sequelize");
    const db = new Sequelize(url, { logging: false });
    const User = db.define("user", { name: { type: types.STRING, unique: true }, role: types.ENUM("a", "b"), age: types.RANGE(types.INTEGER) });
    const Post = db.define("post", { data: types.JSONB }, { indexes: [{ fields: ["createdAt"] }] });
    User.hasMany(Post);
    await db.sync();
    await db.sync({ alter: true });
    const [user, created] = await User.findOrCreate({ where: { name: "x" }, defaults: { role: "a", age: [1, 5] } });
    equal(created, true);
    await rejects(User.findOrCreate({ where: { role: "b" }, defaults: { name: "x" } }), { name: "SequelizeUniqueConstraintError" });
    await user.createPost({ data: { k: 1 } });
    equal((await User.findOne({ include: { model: Post, where: { "data.k": 1 } } })).posts.length, 1);
    equal((await db.getQueryInterface().describeTable("users")).role.special, ["a", "b"]);
    await db.drop({});
    await db.close();
  },

  async typeorm() {
    const { DataSource, EntitySchema } = require("typeorm");
    const open = (roles) => new DataSource({ type: "postgres", url, synchronize: true, entities: [new EntitySchema({
      name: "user",
      columns: {
        id: { type: "uuid", primary: true, generated: "uuid" }, name: { type: "citext", unique: true },
        role: { type: "enum", enum: roles, default: "a" }, created: { type: "timestamptz", precision: 3, createDate: true },
      },
      relations: { boss: { type: "many-to-one", target: "user", onDelete: "CASCADE" } },
      indices: [{ columns: ["created"], where: '"bossId" is null' }],
    })] }).initialize();
    const first = await open(["a", "b"]);
    const boss = await first.manager.save("user", { name: "Ann" });
    await first.destroy();
    const db = await open(["a", "c"]);
    equal((await db.driver.createSchemaBuilder().log()).upQueries, []);
    await db.manager.save("user", { name: "Bob", role: "c", boss });
    equal((await db.manager.findOne("user", { where: { name: "bob" }, relations: { boss: true } })).boss.name, "Ann");
    await db.dropDatabase();
    await db.destroy();
  },

  async drizzle() {
    const { pgTable, pgEnum, serial, text, integer, timestamp, index } = require("drizzle-orm/pg-core");
    const { relations } = require("drizzle-orm");
    const role = pgEnum("role", ["a", "b"]);
    const users = pgTable("users", { id: serial().primaryKey(), name: text().unique(), role: role().default("a"), at: timestamp().defaultNow() });
    const posts = pgTable("posts", { author: integer().references(() => users.id) }, (t) => [index().on(t.author)]);
    const schema = {
      role, users, posts,
      ofUsers: relations(users, ({ many }) => ({ posts: many(posts) })),
      ofPosts: relations(posts, ({ one }) => ({ user: one(users, { fields: [posts.author], references: [users.id] }) })),
    };
    const db = require("drizzle-orm/node-postgres").drizzle(url, { schema });
    const push = (schema) => require("drizzle-kit/api").pushSchema(schema, db);
    await (await push(schema)).apply();
    equal((await push(schema)).statementsToExecute, []);
    const [{ id }] = await db.insert(users).values({ name: "x" }).onConflictDoNothing().returning();
    await db.transaction((outer) => outer.transaction((inner) => inner.insert(posts).values({ author: id })));
    equal((await db.query.users.findFirst({ with: { posts: true } })).posts, [{ author: id }]);
    await (await push({})).apply();
    await db.$client.end();
  },

  // Only the client. `prisma migrate` needs an engine that is not on the npm registry.
  async prisma() {
    const env = { ...process.env, PRISMA_SCHEMA_ENGINE_BINARY: process.execPath, CHECKPOINT_DISABLE: "1" };
    execFileSync("node_modules/.bin/prisma", ["generate"], { env });
    const adapter = new (require("@prisma/adapter-pg").PrismaPg)({ connectionString: url });
    const db = new (require("@prisma/client").PrismaClient)({ adapter });
    await db.$executeRaw`create table "User" (id serial primary key, name text unique, created timestamp(3) default current_timestamp)`;
    await db.$executeRaw`create table "Post" (id serial primary key, data jsonb, "userId" int references "User" on delete cascade)`;
    await db.user.create({ data: { name: "x", posts: { create: [{ data: { k: 1 } }, { data: { k: 2 } }] } } });
    await rejects(db.user.create({ data: { name: "x" } }), { code: "P2002" });
    await db.user.upsert({ where: { name: "x" }, create: { name: "x" }, update: { name: "y" } });
    const where = { posts: { some: { data: { path: ["k"], equals: 2 } } } };
    equal(await db.user.findMany({ where, select: { name: true, _count: true } }), [{ name: "y", _count: { posts: 2 } }]);
    equal(await db.$transaction([db.user.deleteMany(), db.post.count()]), [{ count: 1 }, 0]);
    await db.$disconnect();
  },
};

await suites[process.argv[2]]();
