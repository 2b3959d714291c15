"""SQLAlchemy and Alembic: the reflected schema equals the declared one, and a generated migration runs."""

import os

import sqlalchemy as sa
from alembic.autogenerate import compare_metadata, produce_migrations
from alembic.migration import MigrationContext
from alembic.operations import Operations
from sqlalchemy.dialects import postgresql as pg

schema = sa.MetaData()
users = sa.Table(
    "users", schema,
    sa.Column("id", sa.Integer, sa.Identity(), primary_key=True),
    sa.Column("name", sa.String(30), unique=True, comment="login"),
    sa.Column("role", sa.Enum("guest", "admin", name="role"), server_default="guest"),
    sa.Column("seen", pg.TIMESTAMP(True, 3), server_default=sa.func.now()),
    sa.Column("data", pg.JSONB), sa.Column("tags", pg.ARRAY(sa.Text)), sa.Column("ip", pg.INET),
    sa.Index("lower_name", sa.text("lower(name)"), unique=True, postgresql_where=sa.text("ip is null")),
    sa.Index("data_index", "data", postgresql_using="gin"),
)
posts = sa.Table(
    "posts", schema,
    sa.Column("id", sa.BigInteger, primary_key=True),
    sa.Column("author", sa.ForeignKey("users.id", ondelete="CASCADE"), index=True),
    sa.Column("stars", sa.Integer), sa.CheckConstraint("stars > 0", name="stars"),
)

with sa.create_engine(os.environ["DATABASE_URL"]).begin() as db:
    schema.create_all(db)
    context = MigrationContext.configure(db, opts={"compare_server_default": True})
    assert (found := compare_metadata(context, schema)) == [], found
    db.execute(users.insert(), [{"name": "a", "data": {"k": 1}}, {"name": "b", "data": {}}])
    upsert = pg.insert(users).values(name="a").on_conflict_do_update(index_elements=["name"], set_={"role": "admin"})
    db.execute(posts.insert().from_select(["author"], upsert.returning(users.c.id).cte().select()))
    assert db.scalars(sa.select(users.c.role).join(posts).where(users.c.data["k"].as_integer() == 1)).all() == ["admin"]

    posts.append_column(sa.Column("title", sa.Text, nullable=False, server_default="none"))
    posts.c.stars.type = sa.BigInteger()
    for table in produce_migrations(context, schema).upgrade_ops.ops:
        for operation in table.ops:
            Operations(context).invoke(operation)
    assert (found := compare_metadata(context, schema)) == [], found
    assert db.scalar(sa.select(posts.c.title)) == "none"
    reflected = sa.MetaData()
    reflected.reflect(db)
    reflected.drop_all(db)
    assert sa.inspect(db).get_table_names() == []
