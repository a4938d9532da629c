package quorate.http;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.time.format.DateTimeFormatter;
import java.util.Arrays;
import java.util.Locale;
import org.apache.hc.core5.http.impl.EnglishReasonPhraseCatalog;

/** The status line and the headers of an answer, written straight into the buffer that is sent. */
public final class ReplyHead {
    /** Enough for most heads. */
    private static final int USUAL_BYTES = 160;

    /** The first two lines of answers with one status in one second. */
    private record Opening(int status, long second, byte[] bytes) { }

    /** By status; threads may overwrite each other's. */
    private static final Opening[] OPENINGS = new Opening[64];

    private byte[] bytes;
    private int length;

    /** Begins with the status and the date. So many {@code bodyBytes} are likely to follow. */
    ReplyHead(int status, int bodyBytes) {
        byte[] opening = opening(status);
        bytes = Arrays.copyOf(opening, Math.max(opening.length, USUAL_BYTES) + bodyBytes);
        length = opening.length;
    }

    private static byte[] opening(int status) {
        long second = System.currentTimeMillis() / 1000;
        int place = Math.floorMod(status, OPENINGS.length);
        Opening known = OPENINGS[place];
        if (known == null || known.status != status || known.second != second) {
            String reason = EnglishReasonPhraseCatalog.INSTANCE.getReason(status, Locale.ROOT);
            String text = "HTTP/1.1 " + status + " " + (reason == null ? "" : reason) + "\r\nDate: " + date(second) + "\r\n";
            known = new Opening(status, second, text.getBytes(StandardCharsets.US_ASCII));
            OPENINGS[place] = known;
        }
        return known.bytes;
    }

    /** In English and with two digits for the day (RFC 9110, 5.6.7). HttpCore's HttpDateGenerator uses the machine's language. */
    public static String date(long second) {
        OffsetDateTime time = Instant.ofEpochSecond(second).atOffset(ZoneOffset.UTC);
        String text = DateTimeFormatter.RFC_1123_DATE_TIME.format(time);
        return time.getDayOfMonth() < 10 ? text.replace(", ", ", 0") : text;
    }

    /** Adds a header. Characters beyond Latin-1 become question marks. */
    void add(String name, String value) {
        makeRoom(name.length() + value.length() + 4);
        text(name);
        two(':', ' ');
        text(value);
        two('\r', '\n');
    }

    /** Ends the head. The buffer stands behind it, and ends after as many of {@code bodyBytes} as fit into {@code partBytes}. */
    ByteBuffer end(int bodyBytes, int partBytes) {
        makeRoom(2);
        two('\r', '\n');
        int body = Math.max(0, Math.min(bodyBytes, partBytes - length));
        makeRoom(body);
        return ByteBuffer.wrap(bytes, length, body);
    }

    private void text(String text) {
        for (int i = 0; i < text.length(); i++) {
            char c = text.charAt(i);
            // What users store must not end a header.
            bytes[length++] = (byte) (c == '\r' || c == '\n' ? ' ' : c > 255 ? '?' : c);
        }
    }

    private void two(char first, char second) {
        bytes[length++] = (byte) first;
        bytes[length++] = (byte) second;
    }

    private void makeRoom(int more) {
        if (bytes.length < length + more) {
            bytes = Arrays.copyOf(bytes, length + more + USUAL_BYTES);
        }
    }
}
