package bank;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.Executors;
import quorate.java.KvStore;
import quorate.java.Quorate;
import quorate.java.QuorateException;

/**
 * One of three servers, a, b and c. {@code GET /}, {@code POST /deposit/ann/100}, {@code POST /transfer/ann/bob/70}.
 */
public final class Server {
    private static final Map<String, String> SERVERS =
            Map.of("a", "127.0.0.1:7001", "b", "127.0.0.1:7002", "c", "127.0.0.1:7003");
    private static final Map<String, Integer> HTTP_PORTS = Map.of("a", 8001, "b", 8002, "c", 8003);
    private static final int THREADS = 16;

    private Server() {}

    /** The answer to a request: its status and text. */
    private record Answer(int status, String text) {}

    private static Answer answer(Bank bank, String method, String[] path) {
        if (method.equals("GET") && path.length == 0) {
            return new Answer(200, new TreeMap<>(bank.balances()).toString());
        }
        if (method.equals("POST") && path.length == 4 && path[1].equals("deposit")) {
            return new Answer(200, Long.toString(bank.deposit(path[2], Long.parseLong(path[3]))));
        }
        if (method.equals("POST") && path.length == 5 && path[1].equals("transfer")) {
            return bank.transfer(path[2], path[3], Long.parseLong(path[4]))
                    ? new Answer(200, "done")
                    : new Answer(409, "too little money");
        }
        return new Answer(404, "GET /, POST /deposit/ACCOUNT/AMOUNT, POST /transfer/FROM/TO/AMOUNT");
    }

    private static void handle(Bank bank, HttpExchange request) throws IOException {
        Answer answer;
        try {
            answer = answer(
                    bank,
                    request.getRequestMethod(),
                    request.getRequestURI().getPath().split("/"));
        } catch (NumberFormatException e) {
            answer = new Answer(400, "The amount must be an integer.");
        } catch (QuorateException e) {
            answer = new Answer(503, e.getMessage());
        }
        byte[] text = (answer.text() + "\n").getBytes(StandardCharsets.UTF_8);
        request.sendResponseHeaders(answer.status(), text.length);
        request.getResponseBody().write(text);
        request.close();
    }

    /** Starts the server with the name {@code arguments[0]}. */
    public static void main(String[] arguments) throws IOException {
        if (arguments.length != 1 || !SERVERS.containsKey(arguments[0])) {
            System.err.println("Pass the server's name: a, b or c.");
            System.exit(2);
        }
        String name = arguments[0];
        KvStore store = Quorate.kv(name).servers(SERVERS).open();
        Bank bank = new Bank(store);
        HttpServer http =
                HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), HTTP_PORTS.get(name)), 0);
        http.setExecutor(Executors.newFixedThreadPool(THREADS));
        http.createContext("/", request -> handle(bank, request));
        http.start();
        Runtime.getRuntime().addShutdownHook(new Thread(store::close));
        System.out.println("http://127.0.0.1:" + HTTP_PORTS.get(name));
    }
}
