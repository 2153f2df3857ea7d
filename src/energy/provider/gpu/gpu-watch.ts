import { sanitized } from '../../../util/terminal-text.ts';
import type { SiteNow } from '../../policy/index.ts';
import type { GpuUse } from './process-use.ts';

export interface GpuWatchOptions {
  readonly sample: () => Promise<readonly GpuUse[] | undefined>;
  /** This process and those that train for it. */
  readonly ownPids: () => readonly number[];
  readonly nowMs: () => number;
  readonly say: (sentence: string) => void;
}

const SAMPLE_MS = 3_000;
/** Assumed to be above a browser or video player, and below a game that competes with training. */
const BUSY_SHARE = 0.15;
/** These draw the desktop for every program, and take longer while training fills the GPU. */
const COMPOSITORS =
  /^(dwm|csrss|System|WindowServer|X|Xorg|Xwayland|gnome-shell|kwin_\w+|cinnamon|sway|Hyprland|picom|cosmic-comp)$/;

/** Notices another program on the GPU that trains: a game, a renderer or a local model. */
export class GpuWatch {
  readonly #options: GpuWatchOptions;
  /** The GPUs on which the island has been seen. Until it has, all count. */
  readonly #ownDevices = new Set<string>();
  #busyPids: ReadonlySet<number> = new Set();
  #lastUse: SiteNow['otherGpuUse'];
  #sampledMs = Number.NEGATIVE_INFINITY;
  #isSampling = false;
  #hasWarned = false;

  constructor(options: GpuWatchOptions) {
    this.#options = options;
  }

  get lastUse(): SiteNow['otherGpuUse'] {
    return this.#lastUse;
  }

  /** Cheap enough to call every second. */
  async poll(): Promise<void> {
    const { sample, ownPids, nowMs, say } = this.#options;
    if (this.#isSampling || Math.abs(nowMs() - this.#sampledMs) < SAMPLE_MS) return;
    [this.#isSampling, this.#sampledMs] = [true, nowMs()];
    // An engine may start or end during the sample.
    const before = ownPids();
    const uses = await sample().catch(() => undefined);
    const own = new Set([...before, ...ownPids()]);
    this.#isSampling = false;
    if (uses === undefined) {
      if (!this.#hasWarned)
        say('this system does not report which programs use the GPU; pause training before you play');
      this.#hasWarned = true;
      return;
    }
    for (const { pid, device, share } of uses) if (own.has(pid) && share >= BUSY_SHARE) this.#ownDevices.add(device);
    const busy = uses.filter(
      ({ pid, name, device, share }) =>
        share >= BUSY_SHARE &&
        !own.has(pid) &&
        !COMPOSITORS.test(name) &&
        (this.#ownDevices.size === 0 || this.#ownDevices.has(device)),
    );
    // One sample may be a web page that loads.
    const lasting = busy.find(({ pid }) => this.#busyPids.has(pid));
    this.#busyPids = new Set(busy.map(({ pid }) => pid));
    if (lasting !== undefined) this.#lastUse = { program: sanitized(lasting.name, 60), atMs: nowMs() };
  }
}
