// Types that the console's modules share.

type Content = Node | string | number | false | null | undefined | Content[];
type Attributes = Record<string, string | number | boolean | undefined | ((event: Event) => unknown)>;
type Query = Record<string, string | number | boolean | undefined>;
type Tone = 'plain' | 'good' | 'warn' | 'bad';
type Syntax = 'json' | 'edn';
type Space = 'raw' | 'edn';

/** Has no status if the server did not answer. */
type Failure = Error & { status?: number };

/** Resolves to a message for the user, if there is one. */
type Action = () => Promise<string | void>;

interface RequestOptions { headers?: Record<string, string>; body?: BodyInit; signal?: AbortSignal; timeoutMs?: number }

interface ButtonOptions {
  /** Why the action is impossible. */
  blocked?: string | false;
  style?: 'normal' | 'primary' | 'danger';
  /** Completes the label for screen readers. */
  subject?: string;
}

interface View {
  nodes: Node[];
  /** Handles new URL parameters. Without it, the view is opened again. */
  update?(parameters: URLSearchParams): void;
  /** What the user has typed and not saved. */
  draft?(): Draft | undefined;
}

/** An editor's fields by name, and the entry that it began with, unless the key is new. */
interface Draft { original?: Address & Entry; fields: Record<string, string> }

interface Destination {
  id: string;
  title: string;
  needsStore?: boolean;
  /** `signal` aborts when the view is left. */
  open(signal: AbortSignal, parameters: URLSearchParams, draft?: Draft): View;
}

type Tile = [label: string, value: Content, detail?: Content, tone?: Tone];

/** `cause` is a few words for a summary, and `where` follows the server's name. */
interface Problem { server: string; where?: string; cause: string; text: string }

type Column<Item> =
  [title: string, cell: (item: Item) => Content, style?: 'number' | 'narrow' | 'medium' | 'wide' | 'actions'];

/** `trail` has the cursors that led to the page. */
interface Paged<Item> { items: Item[]; trail: string[]; next?: string }

/** A row of the locks' table. `index` counts the lock's holders. */
interface Holding { lock: LockState; holder?: Contender; index: number }

/** An action on each selected row. */
interface Bulk<Item> {
  label: string;
  /** Begins the report, before the number of rows. */
  done: string;
  /** Makes the action ask first. */
  consequence?: string;
  apply(item: Item): Promise<unknown>;
}

type Samples = Record<string, (number | null)[]> & { time_ms: number[] };
interface Totals { time_ms: number; completed: number; failed: number }
interface Plot {
  title: string; unit: string; period?: string; series: [measure: Measure | 'completed' | 'failed', label: string][];
}
interface Address { keys: Space; key: string }
interface Entry { revision: number; payload: Payload; writable?: boolean; expiry?: Expiry }

/** A queue or log. */
interface Target { name: string; keys?: string; path: string; rights?: { writable?: boolean } }

/** What may be incomplete in a prefix's last element. */
type Part = 'text' | 'namespace';

interface Folder {
  keys: Space;
  prefix: string;
  incomplete?: Part[];
  parent?: Folder;
  children: Folder[];
  /** When it was opened; 0 while it is closed. */
  opened: number;
  /** Its children are a token's prefixes rather than a listing. */
  fixed?: boolean;
  trail: string[];
  page?: Paged<Listed>;
  error?: Failure;
}
