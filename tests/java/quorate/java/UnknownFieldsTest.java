package quorate.java;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.assertFails;
import static quorate.java.Fixtures.bytes;
import static quorate.java.Fixtures.text;

import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import org.junit.jupiter.api.Test;
import quorate.java.QuorateException.Reason;

/** Which nested record gets which unknown fields. */
class UnknownFieldsTest {
    record Item(int n) {}

    record Row(Long id, int n) {}

    record Line(@Codec.Id String sku, long id) {}

    record Blob(byte[] data, double weight) {}

    record Holder(
            Item item,
            Optional<Item> maybe,
            Row first,
            Row second,
            List<Item> items,
            List<Row> rows,
            List<Line> lines,
            List<Blob> blobs,
            Set<Item> set,
            Map<String, Item> byName,
            Map<Item, Item> byItem) {}

    private static final Codec<Holder> HOLDERS = Codec.record(Holder.class);

    /** The old version writes {@code written} over {@code stored}. All three are the contents of an EDN map. */
    private static void assertKept(String stored, String written, String expected) {
        byte[] encoded = HOLDERS.encode(HOLDERS.decode(bytes("{" + written + "}")));
        String kept = text(HOLDERS.keepUnknownFields(bytes("{" + stored + "}"), encoded));
        assertEquals(Edn.read("{" + expected + "}"), Edn.read(kept));
    }

    @Test
    void componentsAndMapValuesAreMatchedByName() {
        assertKept(":item {:n 1 :x 1} \"y\" nil", ":item {:n 2}", ":item {:n 2 :x 1} \"y\" nil");
        assertKept(":maybe {:n 1 :x 1}", ":maybe {:n 2}", ":maybe {:n 2 :x 1}");
        assertKept(":item {:n 1 :x 1} :maybe {:n 1 :x 1} :y 1", "", ":y 1");
        assertKept(":item #other.Item{:n 1 :x #new/tag 1}", ":item {:n 2}", ":item {:n 2 :x #new/tag 1}");
        assertKept(
                ":by-name {\"a\" {:n 1 :x 1} \"b\" {:n 2 :x 2}}",
                ":by-name {\"a\" {:n 2} \"c\" {:n 1}}",
                ":by-name {\"a\" {:n 2 :x 1} \"c\" {:n 1}}");
    }

    // Each had the unknown fields of the other.
    @Test
    void fieldsFollowARecordToAnotherComponent() {
        String stored = ":item {:n 1 :x 1} :maybe {:n 2 :x 2}";
        assertKept(stored, ":item {:n 2} :maybe {:n 1}", ":item {:n 2 :x 2} :maybe {:n 1 :x 1}");
        assertKept(stored, ":item {:n 3} :maybe {:n 1}", ":item {:n 3} :maybe {:n 1 :x 1}");
        assertKept(stored, ":item {:n 2}", ":item {:n 2 :x 2}");
        assertKept(stored, ":item {:n 3} :maybe {:n 4}", ":item {:n 3 :x 1} :maybe {:n 4 :x 2}");
        assertKept(":item {:n 1 :x 1}", ":item {:n 1} :maybe {:n 1}", ":item {:n 1 :x 1} :maybe {:n 1 :x 1}");
        assertKept(
                ":first {:id 1 :n 1 :x 1} :second {:id 2 :n 1 :x 2}",
                ":first {:id 2 :n 5} :second {:id 1 :n 6}",
                ":first {:id 2 :n 5 :x 2} :second {:id 1 :n 6 :x 1}");
    }

    @Test
    void equalComponentsKeepTheirFieldsUnlessThatWouldBeAGuess() {
        String equal = ":item {:n 1 :x 1} :maybe {:n 1 :x 2}";
        assertKept(equal, ":item {:n 1} :maybe {:n 1}", equal);
        assertKept(equal, ":item {:n 2} :maybe {:n 1}", ":item {:n 2 :x 1} :maybe {:n 1 :x 2}");
        assertKept(
                ":item {:n 1 :x 1} :maybe {:n 2 :x 2}",
                ":item {:n 2} :maybe {:n 2}",
                ":item {:n 2} :maybe {:n 2 :x 2}");
    }

    @Test
    void listElementsAreNeverMatchedByPositionAlone() {
        String stored = ":items [{:n 1 :x 1} {:n 2 :x 2}]";
        assertKept(stored, ":items [{:n 2}]", ":items [{:n 2 :x 2}]");
        assertKept(stored, ":items [{:n 2} {:n 0} {:n 1}]", ":items [{:n 2 :x 2} {:n 0} {:n 1 :x 1}]");
        assertKept(stored, ":items [{:n 3} {:n 2}]", ":items [{:n 3} {:n 2 :x 2}]");
    }

    @Test
    void arraysAndNanDoNotMakeAnElementDiffer() {
        String blob = ":data #quorate/bytes \"AQ==\" :weight ##NaN";
        byte[] stored = bytes("{:blobs [nil {" + blob + " :x 1}]}");
        byte[] encoded = HOLDERS.encode(HOLDERS.decode(bytes("{:blobs [{" + blob + "}]}")));
        assertTrue(text(HOLDERS.keepUnknownFields(stored, encoded)).contains(":x 1"));
    }

    @Test
    void equalElementsKeepTheirFieldsUnlessThatWouldBeAGuess() {
        String stored = ":items [{:n 1 :x 1} {:n 1 :x 2} {:n 2 :x 3}]";
        assertKept(stored, ":items [{:n 2} {:n 1} {:n 1}]", ":items [{:n 2 :x 3} {:n 1 :x 1} {:n 1 :x 2}]");
        assertKept(stored, ":items [{:n 1} {:n 2}]", ":items [{:n 1} {:n 2 :x 3}]");
        assertKept(":items [{:n 1 :x 1} {:n 1 :x 1}]", ":items [{:n 1}]", ":items [{:n 1 :x 1}]");
        assertKept(":items [{:n 1 :x 1}]", ":items [{:n 1} {:n 1}]", ":items [{:n 1 :x 1} {:n 1}]");
        assertKept(
                ":items [{:n 1 :x 1} {:n 2} {:n 1 :x 2}]", ":items [{:n 2} {:n 1}]", ":items [{:n 2} {:n 1 :x 2}]");
    }

    @Test
    void anIdFollowsAnEditedElement() {
        assertKept(
                ":rows [{:id 1N :n 1 :x 1} {:id 2 :n 1 :x 2}]",
                ":rows [{:id 3 :n 1} {:id 1 :n 5}]",
                ":rows [{:id 3 :n 1} {:id 1 :n 5 :x 1}]");
        assertKept(
                ":lines [{:sku \"a\" :id 1 :x 1}]",
                ":lines [{:sku \"b\" :id 1} {:sku \"a\" :id 2}]",
                ":lines [{:sku \"b\" :id 1} {:sku \"a\" :id 2 :x 1}]");
        assertKept(
                ":rows [{:id 1 :n 1 :x 1} {:id 1 :n 2 :x 2} {:n 3 :x 3}]",
                ":rows [{:id 1 :n 2} {:id 1 :n 7} {:n 4}]",
                ":rows [{:id 1 :n 2 :x 2} {:id 1 :n 7} {:n 4}]");
    }

    @Test
    void aRecordWithAnotherIdGetsNothing() {
        Codec<Row> rows = Codec.record(Row.class);
        byte[] other = rows.encode(new Row(2L, 1));
        assertArrayEquals(other, rows.keepUnknownFields(bytes("{:id 1 :n 1 :x 1}"), other));
        assertTrue(text(rows.keepUnknownFields(bytes("{:n 1 :x 1}"), other)).contains(":x 1"));
    }

    @Test
    void elementsAndKeysThatAreReadAsOneStayOrGoTogether() {
        assertKept(
                ":set #{{:n 1 :x 1} {:n 1 :x 2} {:n 2 :x 3}}",
                ":set #{{:n 1} {:n 3}}",
                ":set #{{:n 1 :x 1} {:n 1 :x 2} {:n 3}}");
        assertKept(
                ":by-item {{:n 1 :x 1} {:n 5} {:n 1 :x 2} {:n 6 :y 1}}",
                ":by-item {{:n 1} {:n 7}}",
                ":by-item {{:n 1 :x 1} {:n 5} {:n 1 :x 2} {:n 7 :y 1}}");
    }

    @Test
    void theStoredValueMayHaveAnyShape() {
        String written = ":item {:n 1} :items [{:n 1}] :set #{{:n 1}} :by-name {\"a\" {:n 1}} :rows [{:id 1 :n 1}]";
        assertKept(
                ":item 1 :items [{:n :a :x 1} 2] :set {} :by-name {1 {:x 1}} :rows [{:id :a :x 1}] :y 1",
                written,
                written + " :y 1");
        byte[] encoded = HOLDERS.encode(HOLDERS.decode(bytes("{}")));
        for (byte[] stored : List.of(bytes("[1]"), bytes("{"), bytes("nil"), new byte[] {-1})) {
            assertArrayEquals(encoded, HOLDERS.keepUnknownFields(stored, encoded));
        }
    }

    @Test
    void aComponentCannotBeRetired() {
        @Codec.Retired("unitPrice")
        record Contradiction(int unitPrice) {}
        assertFails(Reason.INVALID, ":unit-price", () -> Codec.record(Contradiction.class));
    }

    record OldNode(long id, int n, List<OldNode> list, Set<OldNode> set, Map<Long, OldNode> map) {}

    record NewNode(long id, int n, List<NewNode> list, Set<NewNode> set, Map<Long, NewNode> map, String added) {}

    /** Random trees and edits, in the new version's terms. */
    private static final class Trees {
        private final Random random;
        private long ids;

        Trees(int seed) {
            random = new Random(seed);
        }

        NewNode tree(int depth, boolean byNewVersion) {
            List<List<NewNode>> children = List.of(new ArrayList<>(), new ArrayList<>(), new ArrayList<>());
            for (int i = depth == 0 ? 0 : random.nextInt(7); i > 0; i--) {
                children.get(random.nextInt(3)).add(tree(depth - 1, byNewVersion));
            }
            String added = byNewVersion && random.nextInt(4) > 0 ? "of " + ids : null;
            return node(ids++, children.get(0), children.get(1), children.get(2), added);
        }

        NewNode edited(NewNode node) {
            return node(
                    node.id(),
                    edited(node.list()),
                    edited(List.copyOf(node.set())),
                    edited(List.copyOf(node.map().values())),
                    node.added());
        }

        private List<NewNode> edited(List<NewNode> nodes) {
            List<NewNode> changed = new ArrayList<>(nodes);
            changed.removeIf(node -> random.nextInt(4) == 0);
            changed.replaceAll(node -> random.nextBoolean() ? edited(node) : node);
            if (random.nextBoolean()) {
                changed.add(tree(1, false));
                Collections.shuffle(changed, random);
            }
            return changed;
        }

        private NewNode node(long id, List<NewNode> list, List<NewNode> set, List<NewNode> values, String added) {
            Map<Long, NewNode> map = new HashMap<>();
            values.forEach(value -> map.put(value.id(), value));
            return new NewNode(id, random.nextInt(2), list, new HashSet<>(set), map, added);
        }
    }

    @Test
    void anEditByTheOldVersionEqualsTheSameEditByTheNewOne() {
        Codec<OldNode> old = Codec.record(OldNode.class);
        Codec<NewNode> fresh = Codec.record(NewNode.class);
        for (int seed = 0; seed < 200; seed++) {
            Trees trees = new Trees(seed);
            NewNode before = trees.tree(3, true);
            NewNode after = trees.edited(before);
            byte[] written = old.encode(old.decode(fresh.encode(after)));
            assertEquals(after, fresh.decode(old.keepUnknownFields(fresh.encode(before), written)), "seed " + seed);
        }
    }

    record OldList(List<Item> items) {}

    record NewItem(int n, Integer added) {}

    record NewList(List<NewItem> items) {}

    @Test
    void removingFromAListWithoutIdsNeverMovesAField() {
        Codec<OldList> old = Codec.record(OldList.class);
        Codec<NewList> fresh = Codec.record(NewList.class);
        for (int seed = 0; seed < 1000; seed++) {
            Random random = new Random(seed);
            List<NewItem> before = new ArrayList<>();
            for (int i = random.nextInt(8); i >= 0; i--) {
                before.add(new NewItem(random.nextInt(4), i));
            }
            List<NewItem> after = new ArrayList<>(before);
            int from = random.nextInt(after.size());
            List<NewItem> removed = after.subList(from, from + 1 + random.nextInt(Math.min(2, after.size() - from)));
            List<Integer> ambiguous = removed.stream().map(NewItem::n).toList();
            removed.clear();

            byte[] written = old.encode(old.decode(fresh.encode(new NewList(after))));
            List<NewItem> kept = fresh.decode(old.keepUnknownFields(fresh.encode(new NewList(before)), written))
                    .items();
            assertEquals(after.size(), kept.size());
            for (int i = 0; i < after.size(); i++) {
                NewItem item = after.get(i);
                boolean dropped = ambiguous.contains(item.n()) && kept.get(i).equals(new NewItem(item.n(), null));
                assertTrue(dropped || kept.get(i).equals(item), "seed " + seed + ": " + before + " became " + kept);
            }
        }
    }
}
