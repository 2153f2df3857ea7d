import type { Receipt } from '../../exchange/protocol/receipts.ts';
import { cpuFallbackOperators } from '../../ml/engine/capabilities.ts';
import { HelioError } from '../../util/errors.ts';
import { leaveReason } from '../core/leave-reason.ts';
import type { IslandPlatform } from '../core/platform.ts';
import { IslandSession } from '../runtime.ts';
import { RemoteExchange } from '../trainer/remote-exchange.ts';
import { RemoteTrainer } from '../trainer/remote-trainer.ts';
import { ReconnectingConnection } from '../transport/reconnecting-connection.ts';
import { loadBrowserIdentity } from './identity.ts';
import { requireTabMemory } from './memory-limit.ts';
import type { BrowserIslandStatus, FromIsland, IslandStart, ToIsland } from './page-messages.ts';
import { VisitorRules } from './visitor-rules.ts';
import { openBrowserSocket } from './web-socket-wire.ts';
import { WorkerThread } from './worker-thread.ts';

/**
 * Entry point of the browser island. It runs the same session as Node, in a Web Worker, because browsers throttle the
 * timers of hidden pages. The engine and the codecs have their own workers.
 */

const page = globalThis as unknown as Worker;
const post = (message: FromIsland): void => page.postMessage(message);
const STATUS_INTERVAL_MS = 500;
const RECONNECT_TIMEOUT_S = 3_600;

let leave: (() => void) | undefined;
let rules: VisitorRules | undefined;

page.addEventListener('message', ({ data }: MessageEvent<ToIsland>) => {
  switch (data.kind) {
    case 'start':
      return void withBrowserLock(() => run(data)).then(
        (ending) => post({ kind: 'ended', ending }),
        (error: unknown) => post({ kind: 'failed', ...describeError(error) }),
      );
    case 'wishes':
      return rules?.wish(data.wishes);
    case 'device':
      return rules?.see(data.now);
    case 'leave':
      return leave?.();
  }
});

/** Allows one island per browser. A second tab would use the same key and replace the first in the run. */
const withBrowserLock = <T>(work: () => Promise<T>): Promise<T> =>
  navigator.locks.request('heliotrope-island', { ifAvailable: true }, (lock) => {
    if (lock !== null) return work();
    throw new HelioError(
      'HELIO-1005',
      'Another tab of this browser is already training.',
      'Continue in that tab, or close it first.',
    );
  }) as Promise<T>;

async function run(start: IslandStart): Promise<Awaited<ReturnType<IslandSession['run']>>> {
  const { url, name, device, threads } = start;
  // Load the signing key before starting workers, so that a failure leaves nothing to clean up.
  const identity = await loadBrowserIdentity();
  const say = (sentence: string): void => post({ kind: 'said', sentence });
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
  const host: IslandPlatform = {
    name,
    identity,
    invitation: start.invitation,
    software: `heliotrope ${start.version}`,
    threads,
    engine: { device, onProcessor: cpuFallbackOperators(device) },
    stateFolder: (of) => of,
    data: { kind: 'delivered' },
    evaluates: true,
    rules: own,
    kind: 'tab',
    requireMemory: requireTabMemory,
    keepReceipt: ({ tokens }: Receipt) => {
      merged.merges++;
      merged.tokens += tokens;
    },
    nowMs: () => performance.now(),
    // Browsers do not report CPU time. Estimate it as compute time × threads.
    cpuS: () => threads * (session?.work.computeS ?? 0),
    peakMemoryBytes: () => 0,
    trace: () => {},
    say,
  };
  const connection = new ReconnectingConnection({
    openWire: openBrowserSocket,
    routes: [{ url, fingerprint: undefined, localAddress: undefined }],
    patienceS: RECONNECT_TIMEOUT_S,
    log: say,
    onBytes: (bytes) => {
      merged.bytes += bytes;
    },
  });
  const trainer = new RemoteTrainer(engine);
  const exchange = new RemoteExchange(codecs);
  const begun = new IslandSession(host, connection, trainer, exchange);
  session = begun;
  leave = () => begun.leave('the visitor left the page');
  const news = (): void => post({ kind: 'news', news: statusOf(begun, own, merged) });
  const timer = setInterval(news, STATUS_INTERVAL_MS);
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

function statusOf(
  { work, isPrepared, isTraining, link }: IslandSession,
  { rest }: VisitorRules,
  { merges, tokens: mergedTokens, bytes }: { merges: number; tokens: number; bytes: number },
): BrowserIslandStatus {
  const { steps, tokens, tokensPerS, loss } = work;
  return {
    isCutOff: link === 'lost' && isPrepared,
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

function describeError(error: unknown): { readonly what: string; readonly remedy: string } {
  if (error instanceof HelioError) return { what: error.what, remedy: error.remedy };
  return {
    what: error instanceof Error ? error.message : String(error),
    remedy: 'Reload the page. If it happens again, report it with the name of your browser.',
  };
}
