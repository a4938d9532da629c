package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.Iterator;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import quorate.java.junit.ClusterExtension;

/** Committing and redelivering individual log entries. */
class LogEntriesTest {
    @RegisterExtension
    static final ClusterExtension SERVERS = new ClusterExtension(1);

    @Test
    void committingAnEntryIgnoresWhatWasReadAhead(TestCluster<KvStore> cluster) throws Exception {
        SharedLog<String> log = cluster.node("a").log("ahead", Codec.text());
        long offset = log.append("a").get();
        log.append("b").get();
        log.append("c").get();
        try (LogReader<String> reader = log.reader("r", ReaderOption.manualCommit())) {
            Iterator<LogReader.Entry<String>> entries = reader.entries().iterator();
            LogReader.Entry<String> first = entries.next();
            assertEquals(offset, first.offset());
            assertEquals("b", entries.next().value());
            reader.seen(first).get();
        }
        try (LogReader<String> reader = log.reader("r")) {
            assertEquals("b", reader.iterator().next());
        }
    }

    @Test
    void aStrictReaderRedeliversTheEntryAtWhichALoopThrew(TestCluster<KvStore> cluster) throws Exception {
        SharedLog<String> log = cluster.node("a").log("strict", Codec.text());
        for (String text : new String[] {"1", "two", "3"}) {
            log.append(text).get();
        }
        try (LogReader<String> reader = log.reader("r", ReaderOption.strict(true))) {
            assertThrows(NumberFormatException.class, () -> {
                for (String text : reader) {
                    Integer.parseInt(text);
                }
            });
            assertEquals("two", reader.iterator().next());
        }
    }
}
