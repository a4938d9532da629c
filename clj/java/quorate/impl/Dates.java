package quorate.impl;

import java.time.Instant;
import java.time.LocalDate;
import java.time.YearMonth;
import java.util.Date;

/**
 * Reads and writes times of {@code #inst}, such as {@code 2024-02-29T12:00:00.001Z}, in the years from 1583 to 9999,
 * for which Java's calendars agree.
 */
public final class Dates {
    private static final String FORM = "0000-00-00T00:00:00.000000000";
    private static final int WITHOUT_MILLISECONDS = 19;
    private static final int WITH_MILLISECONDS = 23;
    private static final long DAY_MS = 86_400_000;

    private Dates() {
    }

    /** Appends the time {@code ms} milliseconds after 1970, in the format of {@link java.time.Instant#toString}. */
    public static void write(TextSink out, long ms) {
        LocalDate date = LocalDate.ofEpochDay(Math.floorDiv(ms, DAY_MS));
        int rest = (int) Math.floorMod(ms, DAY_MS);
        out.padded(date.getYear(), 4).raw('-').padded(date.getMonthValue(), 2).raw('-').padded(date.getDayOfMonth(), 2);
        out.raw('T').padded(rest / 3_600_000, 2).raw(':').padded(rest / 60_000 % 60, 2).raw(':').padded(rest / 1000 % 60, 2);
        if (rest % 1000 != 0) {
            out.raw('.').padded(rest % 1000, 3);
        }
        out.raw('Z');
    }

    /** The time in {@code text} if it has the format of {@link #write}, else null. */
    public static Date read(String text) {
        Instant instant = text.length() <= WITH_MILLISECONDS + 1 ? instant(text) : null;
        return instant == null ? null : new Date(instant.toEpochMilli());
    }

    /** The same for a text that may also have microseconds or nanoseconds. */
    public static Instant instant(String text) {
        int end = text.length() - 1;
        boolean fraction = end >= WITH_MILLISECONDS && end <= FORM.length() && (end - WITH_MILLISECONDS) % 3 == 0;
        if ((end != WITHOUT_MILLISECONDS && !fraction) || text.charAt(end) != 'Z') {
            return null;
        }
        for (int i = 0; i < end; i++) {
            char c = text.charAt(i);
            if (FORM.charAt(i) == '0' ? c < '0' || c > '9' : c != FORM.charAt(i)) {
                return null;
            }
        }
        int year = 100 * two(text, 0) + two(text, 2);
        int month = two(text, 5);
        int day = two(text, 8);
        int hour = two(text, 11);
        int minute = two(text, 14);
        int second = two(text, 17);
        if (year < 1583 || month < 1 || month > 12 || day < 1 || day > YearMonth.of(year, month).lengthOfMonth()
            || hour > 23 || minute > 59 || second > 59) {
            return null;
        }
        int nanos = 0;
        for (int i = WITHOUT_MILLISECONDS + 1; i < FORM.length(); i++) {
            nanos = 10 * nanos + (i < end ? text.charAt(i) - '0' : 0);
        }
        long hours = LocalDate.of(year, month, day).toEpochDay() * 24 + hour;
        return Instant.ofEpochSecond((hours * 60 + minute) * 60 + second, nanos);
    }

    private static int two(String text, int at) {
        return 10 * (text.charAt(at) - '0') + text.charAt(at + 1) - '0';
    }
}
