/** A lock provider for ShedLock. See {@link quorate.shedlock.QuorateLockProvider}. */
package quorate.shedlock;
