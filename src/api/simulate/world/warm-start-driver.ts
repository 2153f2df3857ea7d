import type { Event, RunRecord } from '../../../coordinator/core/events.ts';
import type { RunState } from '../../../coordinator/core/state.ts';
import { donorOf, MAX_UPLOAD_SHARE, maxWaitMs } from '../../../coordinator/features/hand-over/warm-start.ts';
import { type Fragment, shapeOf } from '../../../exchange/outer/fragments/fragments.ts';
import { handedValueBytes } from '../../../exchange/protocol/hand-over.ts';
import type { Timeline } from '../core/timeline.ts';
import type { Learning } from '../learning/learning.ts';
import type { Member } from './member.ts';

interface WarmStartParts {
  readonly fragments: readonly Fragment[];
  readonly runSteps: number;
  readonly timeline: Timeline;
  readonly members: ReadonlyMap<string, Member>;
  readonly learning: Partial<Pick<Learning, 'optimizerOf'>> | undefined;
  state(): RunState;
}

/** Updates pass between the parts of a state, as they do on a real connection. */
const PARTS = 8;

/** The counterpart of `coordinator/features/hand-over/server-warm-start.ts`: the transfers of `outer.warmStart`. */
export class WarmStartDriver {
  readonly #parts: WarmStartParts;
  readonly #bytes: number;
  /** Islands that have had an update merged since they connected, and new processes that have yet to get a state. */
  readonly #warm = new Set<string>();
  readonly #cold = new Set<string>();
  #upload: { readonly donor: string; readonly sinceMs: number; readonly waiting: (() => void)[] } | undefined;
  /** Loads the newest uploaded state into an island. */
  #stored: ((island: string) => void) | undefined;
  #nextUploadMs = Number.NEGATIVE_INFINITY;

  constructor(parts: WarmStartParts) {
    this.#parts = parts;
    // Muon has one moment for each value of a hidden matrix, and AdamW two for all others.
    const values = parts.fragments[0]!.tensors.reduce(
      (sum, tensor) => sum + tensor.elements * (tensor.role === 'other' && shapeOf(tensor).length > 1 ? 1 : 2),
      0,
    );
    this.#bytes = values * handedValueBytes(4 * values, parts.runSteps);
  }

  record(record: RunRecord): void {
    if (record.kind === 'merge') for (const { island } of record.contributions) this.#warm.add(island);
  }

  /** @param release applies the event @returns whether the event waits for a state */
  holds(event: Event, release: () => void): boolean {
    if (event.kind === 'left') {
      this.#warm.delete(event.island);
      if (this.#upload?.donor === event.island) this.#endUpload();
    }
    const isNew = event.kind === 'joined' && event.holds.length === 0 && this.#parts.state().merges > 0;
    if (isNew && this.#parts.members.get(event.island)!.direct !== undefined) {
      this.#cold.add(event.island);
      this.#refresh();
    }
    if (event.kind !== 'ready' || !this.#cold.delete(event.island)) return false;
    this.#offer(event.island, release);
    return true;
  }

  #refresh(): void {
    const { members, timeline, learning, state } = this.#parts;
    const donor = donorOf(state(), (name) => this.#warm.has(name) && members.get(name)!.direct !== undefined);
    if (donor === undefined || this.#upload !== undefined || timeline.nowMs < this.#nextUploadMs) return;
    const upload = { donor, sinceMs: timeline.nowMs, waiting: [] };
    const load = learning?.optimizerOf?.(donor) ?? (() => {});
    this.#upload = upload;
    const send = (part: number): void => {
      if (this.#upload !== upload) return;
      if (part < PARTS)
        return void members.get(donor)!.direct!.connection.sendUp(this.#bytes / PARTS, () => send(part + 1));
      this.#stored = load;
      this.#endUpload();
    };
    send(0);
  }

  #endUpload(): void {
    const { sinceMs, waiting } = this.#upload!;
    this.#upload = undefined;
    this.#nextUploadMs = sinceMs + (this.#parts.timeline.nowMs - sinceMs) / MAX_UPLOAD_SHARE;
    for (const download of waiting) download();
  }

  #offer(island: string, release: () => void): void {
    const { members, timeline, state } = this.#parts;
    const { connection } = members.get(island)!.direct!;
    let isWaiting = true;
    const end = connection.unlessBroken(() => {
      if (isWaiting) release();
      isWaiting = false;
    });
    const download = connection.unlessBroken(() => {
      const load = this.#stored;
      if (load === undefined || !isWaiting) return timeline.at(timeline.nowMs, end);
      connection.sendDown(this.#bytes, () => {
        if (isWaiting) load(island);
        end();
      });
    });
    timeline.at(timeline.nowMs + maxWaitMs(state()), end);
    if (this.#upload === undefined) download();
    else this.#upload.waiting.push(download);
  }
}
