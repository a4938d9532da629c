package bank;

import java.util.Map;
import quorate.java.Codec;
import quorate.java.Consistency;
import quorate.java.KvStore;
import quorate.java.SharedMap;

/** Accounts that all servers share. */
public final class Bank {
    private final KvStore store;
    private final SharedMap<Long> accounts;

    /** The bank whose data is in {@code store}. */
    public Bank(KvStore store) {
        this.store = store;
        this.accounts = store.map("accounts", Codec.number());
    }

    /** Returns the new balance, once a majority of the servers has it on disk. */
    public long deposit(String account, long amount) {
        return accounts.merge(account, amount, Long::sum);
    }

    /** Moves money, or returns false if there is too little. Both accounts change together, whatever fails. */
    public boolean transfer(String from, String to, long amount) {
        return store.atomically(() -> {
            if (accounts.getOrDefault(from, 0L) < amount) {
                return false;
            }
            accounts.merge(from, -amount, Long::sum);
            accounts.merge(to, amount, Long::sum);
            return true;
        }, Consistency.LINEARIZABLE);
    }

    /** All balances, from memory. */
    public Map<String, Long> balances() {
        return Map.copyOf(accounts);
    }
}
