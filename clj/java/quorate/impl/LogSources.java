package quorate.impl;

import java.util.logging.Handler;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import java.util.stream.Stream;

/**
 * Makes the logger's name the source of Quorate's lines in java.util.logging. Its default format shows the calling
 * class instead, which is always an anonymous function of tools.logging.
 *
 * <p>This is a handler that writes nothing. A filter would not see the records of the loggers below its own.
 */
public final class LogSources extends Handler {
    /** The LogManager refers to loggers only weakly. */
    private static Logger parent;

    private LogSources() {}

    /** Applies this to all loggers below {@code quorate}, until logging is reconfigured. Idempotent. */
    public static synchronized void install() {
        parent = Logger.getLogger("quorate");
        if (Stream.of(parent.getHandlers()).noneMatch(LogSources.class::isInstance)) {
            parent.addHandler(new LogSources());
        }
    }

    @Override
    public void publish(LogRecord line) {
        line.setSourceClassName(line.getLoggerName());
        line.setSourceMethodName(null);
    }

    @Override
    public void flush() {}

    @Override
    public void close() {}
}
