package quorate.http;

import org.apache.hc.core5.http.Header;
import org.apache.hc.core5.http.HttpVersion;
import org.apache.hc.core5.http.ParseException;
import org.apache.hc.core5.http.message.LazyLineParser;
import org.apache.hc.core5.http.message.RequestLine;
import org.apache.hc.core5.util.CharArrayBuffer;

/** HttpCore's parser for the lines of a request's head, quicker for the usual first line and stricter for the one after it. */
public final class Lines extends LazyLineParser {
    private static final String USUAL_END = " HTTP/1.1";

    /** It has no state. */
    public Lines() { }

    @Override
    public RequestLine parseRequestLine(CharArrayBuffer line) throws ParseException {
        int space = wordEnd(line, 0);
        int end = wordEnd(line, space + 1);
        boolean usual = 0 < space && space + 1 < end && endsAsUsual(line, end) && line.charAt(space) == ' ';
        return usual
            ? new RequestLine(line.substring(0, space), line.substring(space + 1, end), HttpVersion.HTTP_1_1)
            : super.parseRequestLine(line);
    }

    private static int wordEnd(CharArrayBuffer line, int from) {
        int end = from;
        while (end < line.length() && line.charAt(end) > ' ') {
            end++;
        }
        return end;
    }

    private static boolean endsAsUsual(CharArrayBuffer line, int from) {
        boolean same = line.length() == from + USUAL_END.length();
        for (int i = 0; same && i < USUAL_END.length(); i++) {
            same = line.charAt(from + i) == USUAL_END.charAt(i);
        }
        return same;
    }

    /** A proxy may skip a first header that begins with white space, and so see another request (RFC 9112, 2.2). */
    @Override
    public Header parseHeader(CharArrayBuffer line) throws ParseException {
        if (line.charAt(0) <= ' ') {
            throw new ParseException("Invalid header", line, 0, line.length());
        }
        return super.parseHeader(line);
    }
}
