import {
  countStateParts,
  maxStateBytes,
  STATE_PART_BYTES,
  type StatePart,
  statePartBytes,
} from '../../../protocol/hand-over.ts';
import { contentHash } from '../../../protocol/hash.ts';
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
    for (let index = 0; index < countStateParts(state.length); index++) {
      const payload = state.subarray(index * STATE_PART_BYTES, (index + 1) * STATE_PART_BYTES);
      const hash = await contentHash(payload);
      if (uploading !== transfer || context.state.link !== 'joined') return;
      await connection.transfer(
        { content: { kind: 'optimizer', transfer, index, bytes: state.length }, payload, hash },
        0,
      );
    }
  }

  async function receive({ transfer, index }: StatePart, payload: Uint8Array): Promise<void> {
    if (download?.transfer !== transfer) return;
    const { bytes, ifNewer } = download;
    if (index !== download.parts++ || payload.length !== statePartBytes(bytes.length, index))
      throw malformedMessage(`sent an unexpected part ${index} of an optimizer state`);
    bytes.set(payload, index * STATE_PART_BYTES);
    if (download.parts < countStateParts(bytes.length)) return;
    download = undefined;
    // Unmerged steps from an earlier turn go with the island's own state.
    if (context.state.clocks[0]!.steps > 0) return;
    try {
      if (await context.longTask(trainer.adoptOptimizer!(bytes, ifNewer)))
        platform.say("continuing with the run's optimizer state");
    } catch (error) {
      if (!(error instanceof HelioError) || error.code !== 'HELIO-4004') throw error;
      platform.say(`continuing without the run's optimizer state. ${error.what}`);
      fail(transfer, error.what);
    }
  }

  return {
    effects: {
      async 'send-optimizer'({ transfer }) {
        const state = (isOverlapping() ? snapshot : null) ?? (await currentState());
        [isBackedUp, snapshot] = [true, null];
        if (state === null) return fail(transfer, 'The island keeps its optimizer state private.');
        if (context.state.rest?.reason === 'data-budget') return fail(transfer, "The island's data budget is used up.");
        uploading = transfer;
        context.inBackground(() => context.traced('upload', 'optimizer', () => upload(transfer, state)));
      },
      'load-optimizer'({ transfer, bytes, ifNewer }) {
        if (!context.state.prepared || bytes > maxStateBytes(context.newest[0]!.length))
          throw malformedMessage(`offered an unexpected optimizer state of ${bytes} bytes`);
        isBackedUp = true;
        if (bytes > 0) download = { transfer, ifNewer, bytes: new Uint8Array(bytes), parts: 0 };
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
    onTransfer: (content, payload) => (content.kind === 'optimizer' ? receive(content, payload) : undefined),
  };
}
