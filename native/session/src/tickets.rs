//! A ticket identifies a submitted command by its partition and its sequence number there.

/// The ticket of a command has the number of its partition from this bit on.
const PARTITION_AT: u32 = 48;

/// The number of the partition and the sequence number in the `ticket` of a command.
pub fn parts_of(ticket: u64) -> (u16, u64) {
    ((ticket >> PARTITION_AT) as u16, ticket & ((1 << PARTITION_AT) - 1))
}

/// The inverse of [`parts_of`].
pub fn ticket_of(partition: u16, sequence: u64) -> u64 {
    debug_assert!(sequence >> PARTITION_AT == 0, "the sequence number {sequence} does not fit into a ticket");
    u64::from(partition) << PARTITION_AT | sequence
}
