import { contentHash } from '../../../exchange/protocol/hash.ts';
import { ANSWER_PART_BYTES } from '../../../exchange/protocol/step-checks.ts';
import type { AnswerStore } from '../../core/platform.ts';
import type { SessionContext } from '../../core/session/context.ts';

/** Uploads the stored answers to the host's open challenges, one part at a time, and deletes the others. */
export class AnswerUploads {
  readonly #context: SessionContext;
  readonly #store: AnswerStore;
  /** The size of each stored answer; undefined until the store has been read. */
  #stored: Map<string, number> | undefined;
  #open: readonly string[] = [];
  /** The challenges that this connection has replied to. A new connection starts a new set. */
  #replied = new Set<string>();
  #isUploading = false;
  progressAtMs = Number.NEGATIVE_INFINITY;

  constructor(context: SessionContext, store: AnswerStore) {
    this.#context = context;
    this.#store = store;
  }

  get isBusy(): boolean {
    return this.#open.length > 0;
  }

  restart(): void {
    this.#replied = new Set();
  }

  /** @param open all unanswered challenges. Their answers must be stored by now. Calls must not overlap. */
  async update(open: readonly string[]): Promise<void> {
    if (this.#stored !== undefined && open.join() === this.#open.join()) return;
    const stored = await this.#store.sizes();
    [this.#stored, this.#open] = [stored, open];
    for (const id of this.#replied) if (!open.includes(id)) this.#replied.delete(id);
    for (const id of stored.keys()) if (!open.includes(id)) await this.#store.remove(id);
    this.continue();
    this.#context.connection.wake();
  }

  /** Starts the next upload, unless one is in progress. */
  continue(): void {
    const context = this.#context;
    const id = this.#open.find((each) => !this.#replied.has(each));
    if (id === undefined || this.#isUploading || !this.#mayUpload) return;
    const replied = this.#replied.add(id);
    this.#isUploading = true;
    context.inBackground(async () => {
      const isSent = await context.traced('upload', 'answer', () => this.#upload(id, replied));
      if (!isSent) replied.delete(id);
      this.#isUploading = false;
      this.continue();
    });
  }

  get #mayUpload(): boolean {
    const { link, rest } = this.#context.state;
    return link === 'joined' && rest?.reason !== 'data-budget';
  }

  /** @returns false if the upload was interrupted, and must be repeated */
  async #upload(id: string, replied: ReadonlySet<string>): Promise<boolean> {
    const { connection, platform } = this.#context;
    const bytes = this.#stored!.get(id);
    for (let index = 0; index === 0 || index * ANSWER_PART_BYTES < bytes!; index++) {
      const begin = index * ANSWER_PART_BYTES;
      const payload = bytes && (await this.#store.read(id, begin, Math.min(bytes, begin + ANSWER_PART_BYTES)));
      if (!payload) {
        this.#context.send({ kind: 'unanswerable', id });
        return true;
      }
      const hash = await contentHash(payload);
      if (replied !== this.#replied || !this.#mayUpload) return false;
      await connection.transfer({ content: { kind: 'answer', id, index, bytes }, payload, hash }, 0);
      this.progressAtMs = platform.nowMs();
    }
    return true;
  }
}
