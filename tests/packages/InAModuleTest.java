import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import quorate.java.Codec;
import quorate.java.KvStore;
import quorate.java.TestCluster;
import quorate.java.junit.ClusterExtension;

/** A test of a module that requires quorate. */
class InAModuleTest {
    @RegisterExtension
    final ClusterExtension cluster = new ClusterExtension(1);

    @Test
    void storesAValue(TestCluster<KvStore> cluster) {
        var names = cluster.node("a").map("names", Codec.text());
        names.put("first", "Ada");
        assertEquals("Ada", names.get("first"));
    }
}
