import type { Content, EncodedFragment, MaskedFragment, Packed } from '../../../exchange/protocol/frame.ts';
import { contentHash } from '../../../exchange/protocol/hash.ts';
import { base64url, type Identity, updateText } from '../../../exchange/protocol/identity.ts';
import { slicesHash, type UploadBegin } from '../../../exchange/protocol/slices.ts';
import type { EncodedSlice, SlicedUpdate } from '../platform.ts';
import type { Welcome } from '../state.ts';

/** A signed update that is being uploaded. */
export type Outgoing = Packed & {
  readonly content: Contribution;
  /** The secure aggregation session. The update's masks are valid only for it. */
  readonly session?: string | undefined;
};
type Contribution = Content & { readonly kind: 'contribution' };

/** Identifies an update, which is uploaded once even if requested repeatedly. */
export interface UpdateId extends Pick<Contribution, 'fragment' | 'round'> {
  /** The secure aggregation session, if any. */
  readonly session: string | undefined;
}

/** Signs updates and holds each fragment's latest until the next merge, so that an interrupted upload can resume. */
export class Outbox {
  readonly #identity: Identity;
  readonly #outgoing: Outgoing[] = [];
  /** Per fragment, an update that a repeated request has replaced. The coordinator may still merge it. */
  readonly #replaced: (Outgoing | undefined)[] = [];
  readonly #sliced: SlicedUpdate[] = [];
  /** The sliced uploads that the coordinator listed in its welcome message. */
  #partialSlices = new Set<string>();
  /** Serializes signing, so that updates are sent in the order requested. */
  #signing: Promise<void> = Promise.resolve();
  /** Partial uploads that the coordinator listed in its welcome message. */
  #partialUploads: Welcome['beginnings'] = [];
  /** Per fragment, the round whose update is queued or being uploaded. */
  readonly #inFlight = new Map<number, UpdateId>();

  constructor(identity: Identity) {
    this.#identity = identity;
  }

  welcomed(beginnings: Welcome['beginnings'], uploads: Welcome['uploads'] = []): void {
    this.#partialSlices = new Set(uploads);
    this.#partialUploads = beginnings;
    this.#inFlight.clear();
  }

  /**
   * Marks an update as in flight while `send` runs. On a slow link the coordinator may repeat its request while the
   * update is queued; callers check {@link isLeaving} to avoid a duplicate upload that would delay the next ones.
   */
  async leave(round: UpdateId, send: () => Promise<void>): Promise<void> {
    this.#inFlight.set(round.fragment, round);
    try {
      await send();
    } finally {
      if (this.#inFlight.get(round.fragment) === round) this.#inFlight.delete(round.fragment);
    }
  }

  isLeaving({ fragment, round, session }: UpdateId): boolean {
    const leaving = this.#inFlight.get(fragment);
    return leaving?.round === round && leaving.session === session;
  }

  merged(fragment: number): void {
    delete this.#outgoing[fragment];
    delete this.#replaced[fragment];
    delete this.#sliced[fragment];
  }

  /** A copy of the payload of an unmerged update. */
  payloadOf(fragment: number, hash: string): Uint8Array<ArrayBuffer> | undefined {
    const payload = [this.#outgoing[fragment], this.#replaced[fragment]].find((each) => each?.hash === hash)?.payload;
    return payload?.subarray(0, payload.length).slice();
  }

  /** If the coordinator repeats a request: the update already encoded for it, and the offset to resume at. */
  underWay(
    { fragment, round }: Pick<Contribution, 'fragment' | 'round'>,
    session?: string,
  ): { readonly outgoing: Outgoing; readonly from: number } | undefined {
    const outgoing = this.#outgoing[fragment];
    const there = this.#partialUploads.find(({ hash }) => hash === outgoing?.hash);
    if (outgoing?.content.round !== round || outgoing.session !== session || there === undefined) return undefined;
    this.#partialUploads = [];
    return { outgoing, from: there.bytes };
  }

  /** Like {@link underWay}, for a sliced update. */
  slicesUnderWay({ fragment, round }: Pick<Contribution, 'fragment' | 'round'>): SlicedUpdate | undefined {
    const update = this.#sliced[fragment];
    return update?.header.round === round && this.#partialSlices.delete(update.header.upload) ? update : undefined;
  }

  /** Signs the update once its last slice is encoded. */
  signSlices(
    run: string,
    fields: Omit<UploadBegin, 'kind' | 'upload'>,
    slices: readonly Promise<EncodedSlice>[],
  ): SlicedUpdate {
    const upload = base64url(crypto.getRandomValues(new Uint8Array(12)));
    const signature = Promise.all(slices).then(async (all) =>
      this.#identity.sign(updateText(run, fields, await slicesHash(all.map(({ hash }) => hash)))),
    );
    const update: SlicedUpdate = { header: { ...fields, kind: 'upload-begin', upload }, slices, signature };
    this.#sliced[fields.fragment] = update;
    // The codec's residual belongs to the latest encoding, so no other may be resumed.
    delete this.#outgoing[fields.fragment];
    return update;
  }

  /** Signs an update, binding it to this run. */
  sign(
    run: string,
    content: Omit<Contribution, 'form' | 'codec' | 'signature'>,
    encoded: Promise<EncodedFragment | MaskedFragment>,
    session?: string,
  ): Promise<Outgoing> {
    delete this.#sliced[content.fragment];
    const signed = this.#signing.then(async () => {
      const { form, codec, payload } = await encoded;
      const update = { ...content, form, codec };
      const hash = await contentHash(payload);
      const signature = await this.#identity.sign(updateText(run, update, hash));
      const outgoing: Outgoing = { content: { ...update, signature }, payload, hash, session };
      const before = this.#outgoing[content.fragment];
      if (before?.hash !== hash && before?.content.round === content.round) this.#replaced[content.fragment] = before;
      this.#outgoing[content.fragment] = outgoing;
      return outgoing;
    });
    this.#signing = signed.then(
      () => {},
      () => {},
    );
    return signed;
  }
}
