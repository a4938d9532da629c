create table if not exists orders (
    id      varchar(100) primary key,
    address varchar(1000) not null,
    state   varchar(20) not null,
    problem text
);

-- Shipments that are committed, but perhaps not yet in their queue.
create table if not exists outbox (
    id       uuid primary key,
    order_id varchar(100) not null references orders
);

create table if not exists parcels (
    order_id        varchar(100) primary key references orders,
    tracking_number varchar(100) not null
);

create table if not exists invoices (
    number   bigint primary key,
    order_id varchar(100) not null unique references orders
);

create table if not exists stocktakes (
    tick  timestamp with time zone primary key,
    items bigint not null
);
