import type {
  BrowserIslandStatus,
  FromIsland,
  IslandStart,
  ToIsland,
} from '../../../src/island/browser/page-messages.ts';
import type { DeviceNow, VisitorSettings } from '../../../src/island/browser/visitor-rules.ts';
import { type Engine, watchDevice } from './device.ts';
import { browserKeeps, type JoinLink } from './link.ts';

export interface Ended {
  /** `finished`, `interrupted` or `failed` as the run ended; `left` by the visitor; `error` where this island cannot go on. */
  readonly how: 'finished' | 'interrupted' | 'failed' | 'left' | 'error';
  readonly what: string | null;
  readonly remedy: string | null;
}

const NAME = 'heliotrope.name';
/** How long a goodbye may take. */
const LEAVE_MS = 3_000;

/** The island of this page: what it is told, and what it says of itself. */
export class PageIsland {
  news = $state.raw<BrowserIslandStatus | undefined>();
  said = $state.raw<readonly string[]>([]);
  ended = $state.raw<Ended | undefined>();
  isRunning = $state(false);
  #worker: Worker | undefined;
  #now: DeviceNow = { power: 'unknown', isHidden: false };
  #isLeaving = false;
  readonly #unwatch = watchDevice((now) => {
    this.#now = now;
    this.#tell({ kind: 'device', now });
  });

  start(link: JoinLink, engine: Engine, wishes: VisitorSettings, version: string): void {
    this.ended = undefined;
    this.news = undefined;
    this.#isLeaving = false;
    this.isRunning = true;
    const worker = new Worker(new URL('../../../src/island/browser/island-worker.ts', import.meta.url), {
      type: 'module',
    });
    this.#worker = worker;
    worker.addEventListener('message', ({ data }: MessageEvent<FromIsland>) => this.#hear(data));
    worker.addEventListener('error', ({ message }) =>
      this.#end({ how: 'error', what: message || 'The island could not begin.', remedy: 'Reload the page.' }),
    );
    const { device, threads } = engine;
    const start: IslandStart = {
      kind: 'start',
      url: `${location.protocol === 'https:' ? 'wss' : 'ws'}://${location.host}/v1/runs/${encodeURIComponent(link.run)}/island`,
      name: nameOfThisBrowser(),
      invitation: link.invitation,
      version,
      device,
      threads,
      timeZone: Intl.DateTimeFormat().resolvedOptions().timeZone,
      wishes,
      now: this.#now,
    };
    this.#tell(start);
  }

  wish(wishes: VisitorSettings): void {
    this.#tell({ kind: 'wishes', wishes });
  }

  /** Says goodbye; who does not answer is ended. */
  leave(): void {
    if (!this.isRunning || this.#isLeaving) return;
    this.#isLeaving = true;
    this.#tell({ kind: 'leave' });
    const worker = this.#worker;
    // By then the visitor may have begun anew.
    setTimeout(() => this.#worker === worker && this.#end({ how: 'left', what: null, remedy: null }), LEAVE_MS);
  }

  close(): void {
    this.leave();
    this.#unwatch();
  }

  #tell(message: ToIsland): void {
    // Wishes may be a proxy of the page's.
    this.#worker?.postMessage(JSON.parse(JSON.stringify(message)));
  }

  #hear(message: FromIsland): void {
    switch (message.kind) {
      case 'news':
        this.news = message.news;
        return;
      case 'said':
        this.said = [...this.said, message.sentence].slice(-50);
        return;
      case 'ended':
        return this.#end({ how: this.#isLeaving ? 'left' : message.ending, what: null, remedy: null });
      case 'failed':
        return this.#end({ how: this.#isLeaving ? 'left' : 'error', what: message.what, remedy: message.remedy });
    }
  }

  #end(ended: Ended): void {
    this.ended = ended;
    this.isRunning = false;
    this.#worker?.terminate();
    this.#worker = undefined;
  }
}

/** The same whenever this browser comes back. */
function nameOfThisBrowser(): string {
  const kept = browserKeeps.read<string>(NAME);
  if (kept !== undefined && /^browser-[a-z0-9]{6}$/.test(kept)) return kept;
  const letters = Array.from(crypto.getRandomValues(new Uint8Array(6)), (byte) => (byte % 36).toString(36)).join('');
  browserKeeps.write(NAME, `browser-${letters}`);
  return `browser-${letters}`;
}
