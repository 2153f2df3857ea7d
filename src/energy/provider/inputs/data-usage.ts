import path from 'node:path';
import { z } from 'zod';
import { writeFileAtomic } from '../../../util/files.ts';
import { ifDamaged, readOrSetAside } from '../../../util/json-file.ts';

const storedSchema = z.strictObject({
  /** UTC month, such as 2026-06. */
  month: z.string().regex(/^\d{4}-\d\d$/),
  bytes: z.number().min(0).max(1e18),
});

/** A crash loses at most this much of the count. */
const SAVE_MS = 60_000;

/** Counts a site's network traffic per UTC month, for metered connections. A home's processes add to one file. */
export class DataMeter {
  readonly #file: string;
  readonly #nowMs: () => number;
  readonly #say: (sentence: string) => void;
  #month: string;
  /** As last read from the file. */
  #savedBytes = 0;
  #unsavedBytes = 0;
  #savedMs: number;
  #isFailing = false;

  /** @param say logs once if the count is reset or cannot be saved */
  constructor(folder: string, nowMs: () => number, say: (sentence: string) => void) {
    this.#file = path.join(folder, 'data.json');
    this.#nowMs = nowMs;
    this.#say = say;
    this.#month = monthOf(nowMs());
    this.#savedMs = nowMs();
    ifDamaged(
      () => this.#load(),
      ({ what }) => say(`${what} This month's earlier data usage is not counted until the file can be read.`),
    );
  }

  add(bytes: number): void {
    this.#rollOver();
    this.#unsavedBytes += bytes;
    // Use the absolute difference, because the clock may have been set back.
    if (Math.abs(this.#nowMs() - this.#savedMs) >= SAVE_MS) this.save();
  }

  get thisMonthBytes(): number {
    this.#rollOver();
    return this.#savedBytes + this.#unsavedBytes;
  }

  /** A write error does not stop the island: counting continues in memory. */
  save(): void {
    this.#savedMs = this.#nowMs();
    if (this.#unsavedBytes === 0) return;
    try {
      this.#load();
      const bytes = this.thisMonthBytes;
      writeFileAtomic(this.#file, `${JSON.stringify({ month: this.#month, bytes })}\n`);
      [this.#savedBytes, this.#unsavedBytes] = [bytes, 0];
      this.#isFailing = false;
    } catch (error) {
      if (!this.#isFailing) this.#say(`This month's data usage could not be saved: ${String(error)}`);
      this.#isFailing = true;
    }
  }

  #load(): void {
    const stored = readOrSetAside(this.#file, storedSchema, this.#say, "This month's data usage restarts from zero.");
    if (stored?.month === this.#month) this.#savedBytes = stored.bytes;
  }

  #rollOver(): void {
    const month = monthOf(this.#nowMs());
    if (month === this.#month) return;
    this.#month = month;
    [this.#savedBytes, this.#unsavedBytes] = [0, 0];
  }
}

const monthOf = (nowMs: number): string => new Date(nowMs).toISOString().slice(0, 7);
