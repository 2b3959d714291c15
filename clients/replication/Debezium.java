// Appends a snapshot and the changes of the slot `debezium` to FOLDER/changes.jsonl. Exits on any error. Arguments: PORT,PORT,... FOLDER

import com.fasterxml.jackson.databind.ObjectMapper;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.io.*;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.*;
import java.util.Properties;

public class Debezium {
    static final ObjectMapper JSON = new ObjectMapper();
    static final String SETTINGS = """
        name=debezium
        topic.prefix=debezium
        connector.class=io.debezium.connector.postgresql.PostgresConnector
        database.hostname=127.0.0.1
        database.user=postgres
        database.dbname=postgres
        plugin.name=pgoutput
        slot.name=debezium
        publication.name=p
        publication.autocreate.mode=disabled
        snapshot.mode=initial
        tombstones.on.delete=false
        converter.schemas.enable=false
        offset.flush.interval.ms=0
        max.batch.size=256
        poll.interval.ms=100
        status.update.interval.ms=1000
        errors.max.retries=0
        slot.max.retries=0
        """;

    static String firstOpen(String ports) throws IOException {
        for (var port : ports.split(",")) {
            try (var socket = new Socket("127.0.0.1", Integer.parseInt(port))) {
                return port;
            } catch (IOException refused) {
                // Try the next one.
            }
        }
        throw new IOException("no port accepts");
    }

    static void append(RandomAccessFile file, String event) {
        try {
            var change = JSON.readTree(event);
            var line = JSON.createObjectNode();
            line.set("table", change.at("/source/table"));
            line.set("id", change.get(change.hasNonNull("after") ? "after" : "before").get("id"));
            line.set("row", change.get("after"));
            file.write((line + "\n").getBytes(StandardCharsets.UTF_8));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    public static void main(String[] arguments) throws IOException {
        var changes = Files.createDirectories(Path.of(arguments[1])).resolve("changes.jsonl");
        var file = new RandomAccessFile(changes.toFile(), "rw");
        // A kill can leave half a line.
        file.setLength(Files.readString(changes, StandardCharsets.ISO_8859_1).lastIndexOf('\n') + 1);
        file.seek(file.length());
        var settings = new Properties();
        settings.load(new StringReader(SETTINGS));
        settings.put("database.port", firstOpen(arguments[0]));
        settings.put("offset.storage.file.filename", changes.resolveSibling("offsets").toString());
        DebeziumEngine.create(Json.class).using(settings).notifying(event -> append(file, event.value())).using((success, message, error) -> {
            new Exception(message, error).printStackTrace();
            System.exit(1);
        }).build().run();
    }
}
