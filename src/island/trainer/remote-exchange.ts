import type { Fragment } from '../../exchange/outer/fragments/fragments.ts';
import { type SliceBounds, slicesOf } from '../../exchange/outer/slices.ts';
import type { MaskedUpdate, MaskingOptions } from '../../exchange/privacy/secure-sum/masked.ts';
import type { CodecName } from '../../exchange/protocol/codec-names.ts';
import type { EncodedFragment } from '../../exchange/protocol/frame.ts';
import { type Floats, freeNow, isStored, transferable } from '../../util/floats.ts';
import { answerCalls, type Thread, type ThreadPort } from '../../util/remote-calls.ts';
import { buffersOf, type ExchangeSettings, type ExchangeState, FragmentExchange } from '../core/fragment-exchange.ts';
import { MergedSlices } from '../core/merged-slices.ts';
import type { IslandExchange, SlicedExchange } from '../core/trainer-interface.ts';
import { commitUpdate } from '../features/verification/update-commitment.ts';

type Committed = Awaited<ReturnType<Required<IslandExchange>['contributeCommitted']>>;

/** Runs the codecs in a separate thread, so that training never waits for them. */
export class RemoteExchange implements IslandExchange, SlicedExchange {
  readonly #thread: Thread;

  constructor(thread: Thread) {
    this.#thread = thread;
  }

  prepare(fragments: readonly Fragment[], settings: ExchangeSettings, parameters: readonly Floats[]): Promise<void> {
    return this.#thread.call('prepare', [fragments, settings, parameters]);
  }
  contribute(fragment: number, own: Floats, round: number, fallback?: CodecName): Promise<EncodedFragment> {
    return this.#thread.call('contribute', [fragment, own, round, fallback], transferable(own));
  }
  /** All calls are queued at once, so that none comes between two slices. */
  contributeSlices(
    ...[fragment, own, round, fallback, sliceElements]: Parameters<SlicedExchange['contributeSlices']>
  ): ReturnType<SlicedExchange['contributeSlices']> {
    const { length } = own;
    const begun = this.#thread.call('beginSlices', [fragment, own, round, fallback, sliceElements], transferable(own));
    const next = () => this.#thread.call<EncodedFragment['payload']>('nextSlice', []);
    const calls = slicesOf(length, sliceElements).map(next);
    const done = Promise.all([begun, ...calls, next()]).then(() => {});
    // After a slice has failed, the later ones are undefined.
    const slices = calls.map(async (call) => (await call) ?? done.then(() => call));
    return { slices, done };
  }
  takeSlice(id: number, fragment: number, range: SliceBounds, encoded: EncodedFragment): Promise<void> {
    return this.#thread.call('takeSlice', [id, fragment, range, encoded], [encoded.payload.buffer]);
  }
  receiveSlices(id: number, fragment: number, version: number, round: number): Promise<Floats> {
    return this.#thread.call('receiveSlices', [id, fragment, version, round]);
  }
  dropSlices(id: number): Promise<void> {
    return this.#thread.call('dropSlices', [id]);
  }
  contributeCommitted(fragment: number, own: Floats, round: number): Promise<Committed> {
    return this.#thread.call('contributeCommitted', [fragment, own, round], transferable(own));
  }
  meet(fragment: number, own: Float32Array): Promise<EncodedFragment> {
    return this.#thread.call('meet', [fragment, own], [own.buffer as ArrayBuffer]);
  }
  met(fragment: number, encoded: EncodedFragment): Promise<Float32Array> {
    return this.#thread.call('met', [fragment, encoded], [encoded.payload.buffer]);
  }
  contributeMasked(fragment: number, own: Floats, hiding: MaskingOptions): Promise<MaskedUpdate> {
    return this.#thread.call('contributeMasked', [fragment, own, hiding], transferable(own));
  }
  receive(fragment: number, version: number, encoded: EncodedFragment, round: number): Promise<Floats> {
    return this.#thread.call('receive', [fragment, version, encoded, round], [encoded.payload.buffer]);
  }
  show(fragment: number, version: number, parameters: Floats, round: number): Promise<void> {
    return this.#thread.call('show', [fragment, version, parameters, round]);
  }
  reset(fragment: number, parameters: Floats, round: number): Promise<void> {
    return this.#thread.call('reset', [fragment, parameters, round]);
  }
  rebase(fragment: number, version: number): Promise<void> {
    return this.#thread.call('rebase', [fragment, version]);
  }
  save(): Promise<ExchangeState> {
    return this.#thread.call('save', []);
  }
  load(state: ExchangeState): Promise<void> {
    return this.#thread.call('load', [state], buffersOf(state));
  }
  release(): Promise<void> {
    return this.#thread.end();
  }
}

/** A result is copied here and transferred. Cloning it would hold up the thread that starts the steps. */
const copyOf = (floats: Floats): Floats => (isStored(floats) ? floats : floats.slice());

/** Serves {@link RemoteExchange} calls inside the worker thread. */
export function answerAsExchange(port: ThreadPort): void {
  let exchange: FragmentExchange<Floats> | undefined;
  let encoding: ReturnType<FragmentExchange['contributeSlices']> | undefined;
  const merged = new MergedSlices((fragment) => exchange?.newest(fragment));

  const calls = {
    prepare(fragments: readonly Fragment[], settings: ExchangeSettings, parameters: readonly Floats[]): void {
      exchange = new FragmentExchange(fragments, settings, parameters);
    },
    contribute: (fragment: number, own: Floats, round: number, fallback?: CodecName): EncodedFragment =>
      exchange!.contribute(fragment, own, round, fallback),
    beginSlices(...given: Parameters<FragmentExchange['contributeSlices']>): void {
      encoding = exchange!.contributeSlices(...given);
    },
    nextSlice: (): EncodedFragment['payload'] | undefined => encoding?.next().value,
    takeSlice: (...given: Parameters<MergedSlices['add']>): void => merged.add(...given),
    receiveSlices: (id: number, fragment: number, version: number, round: number): Floats =>
      copyOf(exchange!.receiveDecoded(fragment, version, merged.finish(id), round)),
    dropSlices: (id: number): void => merged.drop(id),
    async contributeCommitted(fragment: number, own: Floats, round: number): Promise<Committed> {
      const encoded = exchange!.contribute(fragment, own, round);
      if (encoded.form === 'parameters') return encoded;
      return { ...encoded, committed: await commitUpdate(own, exchange!.encodingOf(fragment), encoded.payload) };
    },
    meet: (fragment: number, own: Float32Array): EncodedFragment => exchange!.meet(fragment, own),
    met: (fragment: number, encoded: EncodedFragment): Float32Array => exchange!.met(fragment, encoded),
    contributeMasked: (fragment: number, own: Floats, hiding: MaskingOptions): MaskedUpdate =>
      exchange!.contributeMasked(fragment, own, hiding),
    receive(fragment: number, version: number, encoded: EncodedFragment, round: number): Floats {
      const parameters = exchange!.receive(fragment, version, encoded, round);
      freeNow(encoded.payload);
      return copyOf(parameters);
    },
    show: (fragment: number, version: number, parameters: Floats, round: number): void =>
      exchange!.show(fragment, version, parameters, round),
    reset: (fragment: number, parameters: Floats, round: number): void => exchange!.reset(fragment, parameters, round),
    rebase: (fragment: number, version: number): void => exchange!.rebase(fragment, version),
    save(): ExchangeState {
      const { residuals, memories } = exchange!.save();
      return { residuals: residuals.map(copyOf), memories: memories.map((memory) => memory.slice()) };
    },
    load: (state: ExchangeState): void => exchange!.load(state),
  };

  answerCalls(port, calls, (method, result) => {
    if (method === 'contribute' || method === 'meet') return [(result as EncodedFragment).payload.buffer];
    if (method === 'contributeCommitted') {
      const { payload, committed } = result as Committed;
      return committed === undefined ? [payload.buffer] : [payload.buffer, committed.inputs.buffer];
    }
    if (method === 'nextSlice') return result === undefined ? [] : [(result as EncodedFragment['payload']).buffer];
    if (method === 'receive' || method === 'receiveSlices') return transferable(result as Floats);
    if (method === 'save') return buffersOf(result as ExchangeState);
    return method === 'contributeMasked' ? [(result as MaskedUpdate).encoded.payload.buffer] : [];
  });
}
