// A program in Scala of somebody who depends on Quorate.
import java.lang.Long
import java.nio.file.Path
import quorate.java.{Codec, PutOption, Quorate}
import quorate.java.ReplicatedState.Step
import scala.util.Using

@main def hello(): Unit =
  val adding = Quorate.state[Long, Long, String]("a", 0L, (sum, n) => Step(sum + n, "ok"))
  Using.resource(adding.codecs(Codec.number, Codec.number).directory(Path.of("sum")).open()): sum =>
    assert(sum.submit(5L).get == "ok" && sum.current == 5L)
  Using.resource(Quorate.kv("a").directory(Path.of("data")).open()): store =>
    assert(store.put("user/1", "Ada".getBytes, PutOption.ifAbsent).get.succeeded)
    println("stored " + String(store.get("user/1").get.orElseThrow.value))
