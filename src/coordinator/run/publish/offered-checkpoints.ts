/**
 * The checkpoints that a live run's public page offers. Visitors read only snapshots that exist, and cannot choose what
 * is written: at most two are kept, and writing takes a bounded share of the time.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import type { Checkpoint } from '../../../api/schemas/history.ts';
import { HelioError } from '../../../util/errors.ts';
import type { Checkpoints } from '../checkpoints/live-checkpoints.ts';
import type { HeldModel } from '../checkpoints/snapshots.ts';

export interface OfferedModel extends Pick<Checkpoint, 'id' | 'atS' | 'runStep' | 'validationLoss'> {
  readonly folder: string;
}

export interface OpenedOffer extends OfferedModel, HeldModel {
  /** Aborts when the checkpoint is withdrawn. */
  readonly withdrawn?: AbortSignal;
}

interface Offer {
  readonly model: OfferedModel;
  readonly held: HeldModel;
  readonly withdrawn: AbortController;
  downloads: number;
  usedMs: number;
  replacedMs: number;
}

const WRITING_SHARE = 0.05;
/** A replaced checkpoint stays this long after its last download, so that an interrupted one can resume. */
const RESUME_MS = 300_000;
/** After this long, it is withdrawn even if it is being downloaded. */
const MAX_REPLACED_MS = 86_400_000;
const RETRY_MS = 60_000;
/** A small model is written within this time, and is then offered to the visitor whose request caused it. */
const BRIEF_WAIT_MS = 500;

export class OfferedCheckpoints {
  readonly #checkpoints: Pick<Checkpoints, 'list' | 'model'>;
  readonly #say: (sentence: string) => void;
  readonly #nowMs: () => number;
  /** Newest first. */
  #offers: readonly Offer[] = [];
  #nextWriteMs = 0;
  #isFailing = false;
  #isClosed = false;

  constructor(
    checkpoints: Pick<Checkpoints, 'list' | 'model'>,
    say: (sentence: string) => void,
    nowMs: () => number = () => performance.now(),
  ) {
    this.#checkpoints = checkpoints;
    this.#say = say;
    this.#nowMs = nowMs;
  }

  /** Withdraws what a rollback has discarded, and starts to write a newer checkpoint if one is due. */
  async newest(): Promise<OfferedModel | undefined> {
    const listed = await this.#checkpoints.list();
    for (const offer of this.#offers) if (!listed.some(({ id }) => id === offer.model.id)) this.#withdraw(offer);
    const stored = listed.find(({ formats }) => formats.length > 0);
    if (stored !== undefined && this.#isDue(stored))
      await Promise.race([this.#write(stored), sleep(BRIEF_WAIT_MS, undefined, { ref: false })]);
    return this.#offers[0]?.model;
  }

  /** Undefined if this checkpoint is not offered. */
  open(id: string): OpenedOffer | undefined {
    const offer = this.#offers.find(({ model }) => model.id === id);
    if (offer === undefined) return undefined;
    offer.downloads++;
    const release = (): void => {
      offer.usedMs = this.#nowMs();
      if (--offer.downloads === 0 && this.#isClosed) this.#withdraw(offer);
    };
    return { ...offer.model, withdrawn: offer.withdrawn.signal, release };
  }

  /** Downloads in progress may finish. */
  close(): void {
    this.#isClosed = true;
    for (const offer of this.#offers) if (offer.downloads === 0) this.#withdraw(offer);
  }

  #isDue({ id }: Checkpoint): boolean {
    const [current, replaced] = this.#offers;
    const nowMs = this.#nowMs();
    if (this.#isClosed || id === current?.model.id || nowMs < this.#nextWriteMs) return false;
    if (replaced === undefined || nowMs - replaced.replacedMs >= MAX_REPLACED_MS) return true;
    return replaced.downloads === 0 && nowMs - Math.max(replaced.usedMs, replaced.replacedMs) >= RESUME_MS;
  }

  async #write({ id, atS, runStep, validationLoss }: Checkpoint): Promise<void> {
    const beganMs = this.#nowMs();
    this.#nextWriteMs = Number.POSITIVE_INFINITY;
    for (const replaced of this.#offers.slice(1)) this.#withdraw(replaced);
    try {
      const held = await this.#checkpoints.model(id);
      if (this.#isClosed) return held.release();
      const nowMs = this.#nowMs();
      for (const offer of this.#offers) offer.replacedMs = nowMs;
      const model = { id, atS, runStep, validationLoss, folder: held.folder };
      const times = { usedMs: nowMs, replacedMs: nowMs };
      this.#offers = [{ model, held, withdrawn: new AbortController(), downloads: 0, ...times }, ...this.#offers];
      this.#nextWriteMs = beganMs + (nowMs - beganMs) / WRITING_SHARE;
      this.#isFailing = false;
    } catch (error) {
      // A run that saves often may have deleted the checkpoint, and has a newer one then.
      const isGone = ['HELIO-1005', 'HELIO-3001'].includes((error as { readonly code?: string }).code ?? '');
      this.#nextWriteMs = beganMs + Math.max(isGone ? 0 : RETRY_MS, (this.#nowMs() - beganMs) / WRITING_SHARE);
      if (this.#isFailing || this.#isClosed) return;
      this.#isFailing = true;
      const why = error instanceof HelioError ? error.what : (error as Error).message;
      this.#say(`The public page cannot offer checkpoint ${id}, and tries again later: ${why}`);
    }
  }

  #withdraw(offer: Offer): void {
    this.#offers = this.#offers.filter((each) => each !== offer);
    offer.withdrawn.abort();
    offer.held.release();
  }
}
