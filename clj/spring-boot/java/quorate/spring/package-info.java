/**
 * Quorate for Spring Boot. The {@link quorate.spring.QuorateProperties properties} configure a
 * {@link quorate.java.KvStore} bean; {@link quorate.spring.QuorateListener} and {@link quorate.spring.QuorateScheduled}
 * mark methods that process jobs.
 */
package quorate.spring;
