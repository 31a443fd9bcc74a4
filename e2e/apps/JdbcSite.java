// SPDX-License-Identifier: Apache-2.0
import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import java.net.InetSocketAddress;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.concurrent.Executors;

/** The JDBC driver in HikariCP. After five runs it prepares a statement on the server. */
public class JdbcSite {
    public static void main(String[] args) throws Exception {
        var pool = new HikariDataSource();
        pool.setJdbcUrl("jdbc:postgresql://" + System.getenv("PGHOST") + "/" + System.getenv("PGDATABASE"));
        pool.setUsername(System.getenv("PGUSER"));
        pool.setPassword(System.getenv("PGPASSWORD"));
        pool.setMaximumPoolSize(4);
        var server = HttpServer.create(new InetSocketAddress(8000), 0);
        server.setExecutor(Executors.newFixedThreadPool(4));
        server.createContext("/", exchange -> {
            var uri = exchange.getRequestURI();
            try (var connection = pool.getConnection()) {
                handle(connection, uri.getPath(), uri.getQuery().substring("key=".length()));
                exchange.sendResponseHeaders(200, -1);
            } catch (SQLException e) {
                exchange.sendResponseHeaders(500, 0);
                exchange.getResponseBody().write((e.getSQLState() + ": " + e.getMessage()).getBytes());
            }
            exchange.close();
        });
        server.start();
    }

    static void handle(Connection connection, String path, String key) throws SQLException {
        var insert = "insert into items (name) values (?)";
        switch (path) {
            case "/write" -> execute(connection, insert, key);
            case "/transaction" -> {
                connection.setAutoCommit(false);
                execute(connection, insert, key);
                execute(connection, "update items set seen = true where name = ?", key);
                connection.commit();
            }
            default -> execute(connection, "select * from items where name < ? order by id desc limit 10", key);
        }
    }

    static void execute(Connection connection, String sql, String key) throws SQLException {
        try (var statement = connection.prepareStatement(sql)) {
            statement.setString(1, key);
            statement.execute();
        }
    }
}
