// The node's live events, from one stream that all tabs share.
//
// A browser opens only six connections to a host, and a stream occupies one. So the tab that holds a lock reads the stream,
// and passes each batch to the others. The node stores no events: those between two streams are lost, and reported as a gap.

import { ROOT, nodeNow, send, sleep } from './api.js';

const NAME = `ankusa.events ${ROOT.pathname}`;
const RECONNECT_MS = 1000;
/** The node sends a line at least every 10 seconds. A connection that has died, as with a tunnel, reports no error. */
const SILENCE_MS = 25_000;

/** A message between tabs. `stream` identifies the connection, and is null once that has ended. @typedef {{stream: number | null, events: Api.TailEvent[]}} Batch */

/**
 * Reads one stream until it ends. An empty batch announces its start. Throws if it cannot be opened.
 * @param {AbortSignal} signal @param {(events: Api.TailEvent[]) => void} onEvents
 */
async function readStream(signal, onEvents) {
  const silence = new AbortController();
  const watch = () => setTimeout(() => silence.abort(), SILENCE_MS);
  let timer = watch();
  const { body } = await send('GET', 'v1/tail', {}, { signal: AbortSignal.any([signal, silence.signal]) });
  const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
  onEvents([]);

  for (let rest = ''; ;) {
    const chunk = await reader?.read().catch(() => undefined);
    clearTimeout(timer);
    if (!chunk || chunk.done) return;
    timer = watch();

    const lines = (rest + chunk.value).split('\n');
    rest = lines.pop() ?? '';
    onEvents(lines.filter(Boolean).map((line) => JSON.parse(line)));
  }
}

/**
 * Passes the events of all sources to a view, until the user leaves it.
 * @param {Page} page @param {(update: LiveUpdate) => void} onUpdate
 */
export async function followEvents({ signal, kept }, onUpdate) {
  /** The stream of the last batch. @type {number | null} */
  let followed = null;
  const receive = (/** @type {Batch} */ { stream, events }) => {
    // The time is kept with the view, so that returning to it also reports a gap.
    const gap = stream !== null && stream !== followed && kept.receivedAt ? { from: kept.receivedAt, to: nodeNow() } : undefined;
    followed = stream;
    if (stream !== null) kept.receivedAt = nodeNow();
    onUpdate({ isLive: stream !== null, events, gap });
  };

  // A tab that joins sends null, and the reading tab responds with an empty batch. Without locks, which a page that is neither
  // local nor served over TLS lacks, each tab reads for itself.
  const tabs = new BroadcastChannel(navigator.locks ? NAME : String(Math.random()));
  /** The stream that this tab reads. @type {number | null} */
  let own = null;
  const publish = (/** @type {Api.TailEvent[]} */ events) => {
    tabs.postMessage({ stream: own, events });
    receive({ stream: own, events });
  };
  tabs.onmessage = ({ data }) => (data ? receive(data) : own !== null && publish([]));
  tabs.postMessage(null);

  const read = async () => {
    const stream = Math.random();
    await readStream(signal, (events) => {
      own = stream;
      publish(events);
    });
    own = null;
    publish([]);
  };
  while (!signal.aborted) {
    await (navigator.locks?.request(NAME, { signal }, read) ?? read()).catch((error) => onUpdate({ isLive: false, events: [], error }));
    await sleep(RECONNECT_MS, signal);
  }
  tabs.close();
}
