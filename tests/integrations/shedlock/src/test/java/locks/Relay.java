package locks;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;

/** Forwards TCP connections on loopback, and can hold back the server's answers. */
final class Relay implements AutoCloseable {
    private final ServerSocket listener = new ServerSocket(0, 8, InetAddress.getByName("127.0.0.1"));
    private final ExecutorService threads = Executors.newCachedThreadPool();
    private boolean holding;

    Relay(String server) throws IOException {
        int port = Integer.parseInt(server.substring(server.lastIndexOf(':') + 1));
        threads.submit((Callable<Void>) () -> {
            while (true) {
                Socket client = listener.accept();
                Socket upstream = new Socket(listener.getInetAddress(), port);
                threads.submit(() -> copy(client, upstream, false));
                threads.submit(() -> copy(upstream, client, true));
            }
        });
    }

    String address() {
        return "127.0.0.1:" + listener.getLocalPort();
    }

    synchronized void holdAnswers(boolean hold) {
        holding = hold;
        notifyAll();
    }

    private Void copy(Socket from, Socket to, boolean answers) throws IOException, InterruptedException {
        try (from; to) {
            byte[] buffer = new byte[8192];
            for (int n; (n = from.getInputStream().read(buffer)) > 0; ) {
                synchronized (this) {
                    while (answers && holding) {
                        wait();
                    }
                }
                to.getOutputStream().write(buffer, 0, n);
            }
        }
        return null;
    }

    @Override
    public void close() throws IOException {
        listener.close();
        threads.shutdownNow();
    }
}
