import {
  countStateParts,
  maxStateBytes,
  STATE_PART_BYTES,
  type StatePart,
  statePartBytes,
  statePartsOf,
} from '../../../exchange/protocol/hand-over.ts';
import { HelioError } from '../../../util/errors.ts';
import type { SessionContext } from '../../core/session/context.ts';
import type { SessionHooks } from '../../core/session/feature.ts';
import { malformedMessage } from '../../core/transition.ts';

/** Longer than any wait of the session's loop, so no step starts. */
const HOLD_MS = 60_000;

/** A larger state takes too long to copy at each round. */
const MAX_SNAPSHOT_BYTES = 2 ** 26;

interface Download {
  readonly transfer: number;
  readonly ifNewer: boolean;
  readonly bytes: Uint8Array<ArrayBuffer>;
  parts: number;
}

/** Uploads the optimizer state when the host asks, and loads the state of the island that trained before. */
export function handOverSession(context: SessionContext): SessionHooks {
  const { platform, trainer, connection } = context;
  let download: Download | undefined;
  /** The transfer that is being uploaded. A later request or a new connection ends it. */
  let uploading: number | undefined;
  /** Whether the host has requested or offered a state since the last snapshot, and is likely to request the next. */
  let isBackedUp = false;
  /** The state that goes with the parameters of an overlapped round. Training has moved on when the host asks for it. */
  let snapshot: Uint8Array | null = null;
  const fail = (transfer: number, reason: string): void =>
    context.send({ kind: 'optimizer-failed', transfer, reason: reason.slice(0, 500) });

  const isOverlapping = (): boolean => context.state.clocks[0]?.overlap?.snapshot != null;
  // The state is derived from the training data, so the island decides this itself, whatever the host asks for.
  const currentState = async (): Promise<Uint8Array | null> =>
    platform.data.kind === 'own' ? null : context.longTask(trainer.optimizerState!());

  async function upload(transfer: number, state: Uint8Array): Promise<void> {
    for await (const part of statePartsOf(transfer, state)) {
      if (uploading !== transfer || context.state.link !== 'joined') return;
      await connection.transfer(part, 0);
    }
  }

  const paused = () => (context.run === undefined ? undefined : platform.paused?.(context.run));

  function announceKept(): void {
    const model = paused()?.modelHash;
    if (model !== undefined) context.send({ kind: 'kept-optimizer', model });
  }

  /** @returns false if the machine cannot store the state, for example on a full disk */
  async function keepInPlace(state: Uint8Array): Promise<boolean> {
    const store = paused();
    if (store === undefined) return false;
    await context.longTask(store.write(context.globalBytes(0), state).catch(() => store.remove()));
    announceKept();
    return store.modelHash !== undefined;
  }

  async function loadKept(transfer: number, ifNewer: boolean): Promise<void> {
    const bytes = await context.longTask(Promise.resolve(paused()?.optimizer()));
    if (bytes !== undefined) return adopt(transfer, bytes, ifNewer, 'the optimizer state that this machine has kept');
    // No step starts until the host has offered its backup, or withdrawn this offer.
    download = { transfer, ifNewer, bytes: new Uint8Array(0), parts: 0 };
    fail(transfer, 'The file is missing or damaged.');
  }

  async function receive({ transfer, index }: StatePart, payload: Uint8Array): Promise<void> {
    if (download?.transfer !== transfer) return;
    const { bytes, ifNewer } = download;
    if (index !== download.parts++ || payload.length !== statePartBytes(bytes.length, index))
      throw malformedMessage(`sent an unexpected part ${index} of an optimizer state`);
    bytes.set(payload, index * STATE_PART_BYTES);
    if (download.parts < countStateParts(bytes.length)) return;
    download = undefined;
    await adopt(transfer, bytes, ifNewer, "the run's optimizer state");
  }

  async function adopt(transfer: number, bytes: Download['bytes'], ifNewer: boolean, what: string): Promise<void> {
    // Unmerged steps from an earlier turn go with the island's own state.
    if (context.state.clocks[0]!.steps > 0) return;
    try {
      if (await context.longTask(trainer.adoptOptimizer!(bytes, ifNewer))) platform.say(`continuing with ${what}`);
    } catch (error) {
      if (!(error instanceof HelioError) || error.code !== 'HELIO-4004') throw error;
      platform.say(`continuing without the run's optimizer state. ${error.what}`);
      fail(transfer, error.what);
    }
  }

  return {
    effects: {
      async 'send-optimizer'({ transfer, keep }) {
        const state = (isOverlapping() ? snapshot : null) ?? (await currentState());
        [isBackedUp, snapshot] = [true, null];
        if (state === null) return fail(transfer, 'The island keeps its optimizer state private.');
        if (keep === true && (await keepInPlace(state))) return;
        if (context.state.rest?.reason === 'data-budget') return fail(transfer, "The island's data budget is used up.");
        uploading = transfer;
        context.inBackground(() => context.traced('upload', 'optimizer', () => upload(transfer, state)));
      },
      async 'load-optimizer'({ transfer, bytes, ifNewer, kept }) {
        if (!context.state.prepared || bytes > maxStateBytes(context.newest[0]!.length))
          throw malformedMessage(`offered an unexpected optimizer state of ${bytes} bytes`);
        isBackedUp = true;
        if (kept === true) await loadKept(transfer, ifNewer);
        else if (bytes > 0) download = { transfer, ifNewer, bytes: new Uint8Array(bytes), parts: 0 };
        else if (download?.transfer === transfer) download = undefined;
      },
    },
    async onSnapshot() {
      const isWanted = isBackedUp && isOverlapping() && maxStateBytes(context.newest[0]!.length) <= MAX_SNAPSHOT_BYTES;
      [isBackedUp, snapshot] = [false, isWanted ? await currentState() : null];
    },
    onWelcome() {
      [download, uploading] = [undefined, undefined];
    },
    stepDelayMs: () => (download === undefined ? 0 : HOLD_MS),
    beforeSend: ({ kind }) => (kind === 'ready' ? announceKept() : undefined),
    async onTransfer(content, payload) {
      if (content.kind === 'optimizer') await receive(content, payload);
      // The kept state belongs to an earlier model.
      if (content.kind === 'merged') paused()?.remove();
    },
  };
}
