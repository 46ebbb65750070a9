// Types for the JSDoc comments. This file is not served. responses.d.ts has the responses of the admin API.

/** Content of an element. A string always becomes a text node. */
type Child = Node | string | number | null | undefined | false | Child[];
type Query = Record<string, string | number | boolean | null | undefined>;
/** A field of a filter form. Any text can be entered in a field with suggestions. */
type Field = [name: string, label: string, hintOrChoices: string | string[], suggestions?: string[]];

/** The context of a view. `signal` aborts when the user leaves it. */
interface Page {
  id: string;
  query: Record<string, string>;
  signal: AbortSignal;
  /** State that the view gets again when the user returns with Back or Forward. */
  kept: Record<string, any>;
}

/** A change of the stream of live events. */
interface LiveUpdate {
  isLive: boolean;
  /** Oldest first. */
  events: Api.TailEvent[];
  /** The time before these events in which others may have been lost. */
  gap?: Period;
  /** The reason that the stream cannot be opened. */
  error?: unknown;
}

/** A range of Unix milliseconds, without its end. */
interface Period { from: number; to: number }
/** The description of a chart over time. */
interface Chart<Point extends Period> {
  title: string;
  /** Stacked bars show counts, and lines show levels. */
  marks: 'bars' | 'lines';
  /** The horizontal axis. */
  range: Period;
  /** Oldest first. There may be gaps between them. */
  points: Point[];
  /** The value and the label of each line, or of each part of a bar. */
  series: [(point: Point) => number | null, string][];
  format: (value: number | null | undefined) => string;
  /** Its figures are shown while no point is chosen. */
  summary: Point | undefined;
  /** Describes the summary. */
  caption?: string;
  /** The times whose values may be incomplete. */
  shaded?: Period[];
  /** The address that a click on a point, or on the summary, opens. */
  link?: (point: Point) => string;
  /** The card's class. */
  style?: string;
}
/** The console sets the location `deleted` when a hook disappears while its page is open. */
type Hook = Omit<Api.Hook, 'location'> & { location: Api.Hook['location'] | 'deleted' };
/** The fields that a dead letter and a quarantined hook share. They are null in an unreadable row. */
type Stuck = Pick<Api.DeadLetterEntry | Api.QuarantineEntry, 'id' | 'source_id' | 'reason' | 'event_type'>;
/** Several pages of a search, joined. */
type FoundHooks = Pick<Api.HistoryPage, 'hooks' | 'unreadable' | 'next_cursor' | 'oldest_at'> & Partial<Api.HistoryPage>;
/** The keys of the configuration that the console reads. */
interface KnownKeys { sources: object; source_store: { type: string }; http: { port: number; tls?: { cert_file?: string } } }
/** A source's settings, as in the configuration file. */
interface Definition { sinks: object[] }
