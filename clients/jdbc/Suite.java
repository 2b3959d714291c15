import java.sql.*;
import java.util.*;

/** JDBC: batches, savepoints, calls of functions, and DatabaseMetaData. */
public class Suite {
    static void expect(ResultSet rows, String column, String... expected) throws SQLException {
        List<String> found = new ArrayList<>();
        while (rows.next()) found.add(rows.getString(column));
        assert found.equals(List.of(expected)) : column + ": " + found;
    }

    public static void main(String[] args) throws SQLException {
        Map<String, String> env = System.getenv();
        String url = "jdbc:postgresql://%s:%s/%s".formatted(env.get("PGHOST"), env.get("PGPORT"), env.get("PGDATABASE"));
        try (Connection db = DriverManager.getConnection(url, env.get("PGUSER"), ""); Statement sql = db.createStatement()) {
            db.setAutoCommit(false);
            sql.execute("create table t (id serial primary key, parent int references t); alter table t add tags text[]");
            sql.execute("create function twice(x int) returns int language sql as 'select 2 * x'");
            PreparedStatement insert = db.prepareStatement("insert into t (tags) values (?)", Statement.RETURN_GENERATED_KEYS);
            for (String tag : List.of("a", "b")) {
                insert.setArray(1, db.createArrayOf("text", new String[] {tag}));
                insert.addBatch();
            }
            insert.executeBatch();
            expect(insert.getGeneratedKeys(), "id", "1", "2");
            Savepoint before = db.setSavepoint();
            sql.execute("delete from t");
            db.rollback(before);
            db.commit();
            sql.setFetchSize(1);
            expect(sql.executeQuery("select tags from t order by id"), "tags", "{a}", "{b}");
            CallableStatement call = db.prepareCall("{? = call twice(?)}");
            call.registerOutParameter(1, Types.INTEGER);
            call.setInt(2, 21);
            call.execute();
            assert call.getInt(1) == 42;

            DatabaseMetaData meta = db.getMetaData();
            expect(meta.getTables(null, "public", "%", new String[] {"TABLE"}), "TABLE_NAME", "t");
            expect(meta.getColumns(null, "public", "t", "%"), "TYPE_NAME", "serial", "int4", "_text");
            expect(meta.getPrimaryKeys(null, "public", "t"), "COLUMN_NAME", "id");
            expect(meta.getImportedKeys(null, "public", "t"), "FKCOLUMN_NAME", "parent");
            expect(meta.getIndexInfo(null, "public", "t", false, false), "INDEX_NAME", "t_pkey");
            expect(meta.getFunctionColumns(null, "public", "twice", "%"), "COLUMN_NAME", "returnValue", "x");
            assert meta.getTypeInfo().next();
            sql.execute("drop table t");
            db.commit();
        }
    }
}
