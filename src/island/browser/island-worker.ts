import { operatorsOnProcessor } from '../../ml/engine/capabilities.ts';
import type { Receipt } from '../../protocol/receipts.ts';
import { HelioError } from '../../util/errors.ts';
import type { IslandHost } from '../host.ts';
import { leaveReason } from '../leave-reason.ts';
import { ReconnectingConnection } from '../reconnecting-connection.ts';
import { RemoteExchange } from '../remote-exchange.ts';
import { RemoteTrainer } from '../remote-trainer.ts';
import { IslandSession } from '../runtime.ts';
import { keptIdentity } from './kept-identity.ts';
import type { FromIsland, IslandNews, IslandStart, ToIsland } from './page-messages.ts';
import { VisitorRules } from './visitor-rules.ts';
import { openBrowserSocket } from './web-socket-wire.ts';
import { WorkerThread } from './worker-thread.ts';

/**
 * A page's island: the same session as in Node, in a worker, as a browser slows the timers of a page that nobody looks at. Engine and codecs have
 * workers of their own.
 */

const page = globalThis as unknown as Worker;
const tell = (message: FromIsland): void => page.postMessage(message);
const NEWS_MS = 500;
/** How long a coordinator that does not answer is looked for. */
const PATIENCE_S = 3_600;

let leave: (() => void) | undefined;
let rules: VisitorRules | undefined;

page.addEventListener('message', ({ data }: MessageEvent<ToIsland>) => {
  switch (data.kind) {
    case 'start':
      return void alone(() => run(data)).then(
        (ending) => tell({ kind: 'ended', ending }),
        (error: unknown) => tell({ kind: 'failed', ...explained(error) }),
      );
    case 'wishes':
      return rules?.wish(data.wishes);
    case 'device':
      return rules?.see(data.now);
    case 'leave':
      return leave?.();
  }
});

/** A browser is one island: another page of it would have the same key, and take its place. */
const alone = <T>(work: () => Promise<T>): Promise<T> =>
  navigator.locks.request('heliotrope-island', { ifAvailable: true }, (lock) => {
    if (lock !== null) return work();
    throw new HelioError(
      'HELIO-1005',
      'Another page of this browser trains already.',
      'Go on there, or close it first.',
    );
  }) as Promise<T>;

async function run(start: IslandStart): Promise<Awaited<ReturnType<IslandSession['run']>>> {
  const { url, name, device, threads } = start;
  // First: a browser that cannot make a key has nothing to clean up.
  const identity = await keptIdentity();
  const say = (sentence: string): void => tell({ kind: 'said', sentence });
  const engine = new WorkerThread(
    new Worker(new URL('./trainer-worker.ts', import.meta.url), { type: 'module' }),
    'training',
    (news) => say(String(news)),
  );
  const codecs = new WorkerThread(
    new Worker(new URL('./exchange-worker.ts', import.meta.url), { type: 'module' }),
    'exchange',
  );
  const own = new VisitorRules(start.wishes, start.now, start.timeZone, () => Date.now());
  rules = own;
  const merged = { merges: 0, tokens: 0, bytes: 0 };
  let session: IslandSession | undefined;
  const host: IslandHost = {
    name,
    identity,
    invitation: start.invitation,
    software: `heliotrope ${start.version}`,
    threads,
    engine: { device, onProcessor: operatorsOnProcessor(device) },
    stateFolder: (of) => of,
    data: { kind: 'delivered' },
    evaluates: true,
    rules: own,
    kind: 'tab',
    keepReceipt: ({ tokens }: Receipt) => {
      merged.merges++;
      merged.tokens += tokens;
    },
    nowMs: () => performance.now(),
    // No browser says what it has used: the time that the engine worked, on all of its threads.
    cpuS: () => threads * (session?.work.computeS ?? 0),
    peakMemoryBytes: () => 0,
    trace: () => {},
    say,
  };
  const connection = new ReconnectingConnection({
    openWire: openBrowserSocket,
    routes: [{ url, fingerprint: undefined, localAddress: undefined }],
    patienceS: PATIENCE_S,
    log: say,
    onBytes: (bytes) => {
      merged.bytes += bytes;
    },
  });
  const trainer = new RemoteTrainer(engine);
  const exchange = new RemoteExchange(codecs);
  const begun = new IslandSession(host, connection, trainer, exchange);
  session = begun;
  leave = () => begun.leave('its visitor left the page');
  const news = (): void => tell({ kind: 'news', news: newsOf(begun, own, merged) });
  const timer = setInterval(news, NEWS_MS);
  try {
    return await begun.run();
  } catch (error) {
    begun.leave(leaveReason(error));
    throw error;
  } finally {
    clearInterval(timer);
    news();
    own.close();
    connection.close();
    await exchange.release();
    await trainer.release().catch(() => {});
  }
}

function newsOf(
  { work, isPrepared, isTraining }: IslandSession,
  { rest }: VisitorRules,
  { merges, tokens: mergedTokens, bytes }: { merges: number; tokens: number; bytes: number },
): IslandNews {
  const { steps, tokens, tokensPerS, loss } = work;
  return {
    state: rest !== null ? 'away' : isTraining ? 'training' : isPrepared ? 'waiting' : 'joining',
    why: rest?.next?.what ?? null,
    fix: rest?.fix ?? null,
    steps,
    tokens,
    tokensPerS,
    loss: steps === 0 ? null : loss,
    merges,
    mergedTokens,
    bytes,
  };
}

function explained(error: unknown): { readonly what: string; readonly remedy: string } {
  if (error instanceof HelioError) return { what: error.what, remedy: error.remedy };
  return {
    what: error instanceof Error ? error.message : String(error),
    remedy: 'Reload the page. If it happens again, report it with the name of your browser.',
  };
}
