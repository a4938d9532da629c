// A program in Kotlin of somebody who depends on Quorate.
import java.nio.file.Path
import quorate.java.Codec
import quorate.java.PutOption
import quorate.java.Quorate
import quorate.java.ReplicatedState.Step

fun main() {
    Quorate.state("a", 0L) { sum: Long, n: Long -> Step(sum + n, "ok") }
        .codecs(Codec.number(), Codec.number()).directory(Path.of("sum")).open()
        .use { sum -> check(sum.submit(5L).get() == "ok" && sum.current() == 5L) }
    Quorate.kv("a").directory(Path.of("data")).open().use { store ->
        check(store.put("user/1", "Ada".toByteArray(), PutOption.ifAbsent()).get().succeeded)
        println("stored " + String(store["user/1"].get().orElseThrow().value))
    }
}
