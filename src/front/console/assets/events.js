// The node's live events, from one stream that all tabs share.
//
// A browser opens only six connections to a host, and a stream occupies one. So the tab that holds a lock reads the stream,
// and passes each batch to the others. The node stores no events: those between two streams are lost, and reported as a gap.

import { ApiError, ROOT, nodeNow, send, sleep } from './api.js';

const NAME = `ankusa.events ${ROOT.pathname}`;
const RECONNECT_MS = 1000;
/** The node sends a line at least every 10 seconds. Neither a connection that has died nor a suspended tab reports an error. */
const SILENCE_MS = 25_000;

/** A message between tabs. `stream` identifies the connection, and `events` is null once that has ended. @typedef {{stream: number, events: Api.TailEvent[] | null}} Batch */

/**
 * Reads one stream until it ends. An empty batch announces its start. Throws if it cannot be opened.
 * @param {AbortSignal} signal @param {(events: Api.TailEvent[]) => void} onEvents
 */
async function readStream(signal, onEvents) {
  const { body } = await send('GET', 'v1/tail', {}, { signal });
  const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
  onEvents([]);

  for (let rest = ''; ;) {
    const chunk = await reader?.read().catch(() => undefined);
    if (!chunk || chunk.done) return;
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
  /** Ends this tab's wait for the lock, or its stream. */
  let turn = new AbortController();
  let silenceTimer = 0;
  const watchSilence = () => {
    clearTimeout(silenceTimer);
    silenceTimer = setTimeout(() => turn.abort(), SILENCE_MS);
  };

  /** The stream of the last events. @type {number | null} */
  let followed = null;
  const receive = (/** @type {Batch} */ { stream, events }) => {
    if (!events) return stream === followed && onUpdate({ isLive: false, events: [] });

    // The time is kept with the view, so that returning to it also reports a gap.
    const gap = stream !== followed && kept.receivedAt ? { from: kept.receivedAt, to: nodeNow() } : undefined;
    followed = stream;
    kept.receivedAt = nodeNow();
    watchSilence();
    return onUpdate({ isLive: true, events, gap });
  };

  // Without locks, which a page that is neither local nor served over TLS lacks, each tab reads for itself.
  const tabs = new BroadcastChannel(navigator.locks ? NAME : String(Math.random()));
  /** The stream that this tab reads. @type {number | null} */
  let own = null;
  const publish = (/** @type {Batch} */ batch) => {
    own = batch.events && batch.stream;
    tabs.postMessage(batch);
    receive(batch);
  };
  // A tab that begins to wait sends null, and the reading tab responds with an empty batch.
  tabs.onmessage = ({ data }) => (data ? receive(data) : own !== null && publish({ stream: own, events: [] }));

  for (let wasSilent = false; !signal.aborted; await sleep(RECONNECT_MS, signal)) {
    turn = new AbortController();
    const [ended, stream] = [AbortSignal.any([signal, turn.signal]), Math.random()];
    const read = () => readStream(ended, (events) => publish({ stream, events })).then(() => publish({ stream, events: null }));
    watchSilence();
    tabs.postMessage(null);

    // A suspended tab keeps its lock, so after a silence another tab steals it. The request of the tab that loses it fails.
    await (navigator.locks?.request(NAME, wasSilent ? { steal: true } : { signal: ended }, read) ?? read())
      .catch((error) => onUpdate({ isLive: false, events: [], error: error instanceof ApiError ? error : undefined }));
    wasSilent = turn.signal.aborted;
    turn.abort();
  }
  clearTimeout(silenceTimer);
  tabs.close();
}
