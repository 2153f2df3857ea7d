import { WebSocket } from 'ws';
import { Channel, overWebSocket } from '../../../src/exchange/protocol/channel.ts';
import type { EnergyTotals } from '../../../src/exchange/protocol/energy.ts';
import {
  encodeFrames,
  type Frame,
  joined,
  type Packed,
  type PartialTransfer,
} from '../../../src/exchange/protocol/frame.ts';
import { contentHash, PIECE_BYTES } from '../../../src/exchange/protocol/hash.ts';
import { type Identity, identityFromPem, newIdentity, updateText } from '../../../src/exchange/protocol/identity.ts';
import { signInvitation } from '../../../src/exchange/protocol/invitation.ts';
import {
  type CoordinatorMessage,
  coordinatorMessageSchema,
  type IslandMessage,
  MAX_WELCOME_BYTES,
  NO_PROGRESS,
  type Progress,
} from '../../../src/exchange/protocol/messages.ts';
import { FIRST_UPDATE, FRESH, type Hosted, helloOf, hosted, RUN } from '../../coordinator/hosted.ts';
import { TEST_KEY } from './vectors.ts';

/** One message of a session: text as sent, or a base64 frame with `zeros` trailing zero bytes omitted. */
export type SessionLine =
  | { readonly from: 'island' | 'coordinator'; readonly text: string }
  | { readonly from: 'island' | 'coordinator'; readonly frame: string; readonly zeros?: number }
  /** The connection ends here. Later lines belong to the next connection. */
  | { readonly cut: true };

/** Decodes the frame of a line. */
export const frameOf = ({ frame, zeros = 0 }: { readonly frame: string; readonly zeros?: number }): Buffer =>
  Buffer.concat([Buffer.from(frame, 'base64'), Buffer.alloc(zeros)]);

/** One minute at 300 W, of which 210 W are solar. */
const ENERGY: EnergyTotals = {
  coveredS: 60,
  drawingS: 60,
  tokens: 50,
  computeWh: { pv: 3.5, battery: 0, grid: 1.5, unallocated: 0 },
  qualityWh: { measured: 5, modelled: 0, assumed: 0 },
  attributionalG: 0.75,
  counterfactual: {
    extraImportWh: 1.5,
    lostExportWh: 3.5,
    usedSpillWh: 0,
    fromBatteryWh: 0,
    fromHouseholdWh: 0,
    averageG: 0.5,
    storedDebtWh: 0,
  },
  marginal: { extraImportWh: 1.5, g: 1.25, lostExportG: 2.5 },
  market: { wh: 0, g: 0 },
  cost: [{ currency: 'EUR', wh: 1.5, amount: 0.0005 }],
  embodiedG: null,
};
const PROGRESS: Progress = { ...NO_PROGRESS, step: 5, tokens: 50, loss: 3, gradNorm: 1, tokensPerS: 50, computeS: 1 };

/** A test island connected to a real coordinator. All messages in both directions are recorded. */
class RecordedIsland {
  readonly lines: SessionLine[] = [];
  readonly identity: Identity;
  readonly #run: Hosted;
  #beginnings: readonly PartialTransfer[] = [];
  #socket!: WebSocket;
  #channel!: Channel<typeof coordinatorMessageSchema, IslandMessage>;

  constructor(run: Hosted, identity: Identity) {
    this.#run = run;
    this.identity = identity;
  }

  /**
   * Runs one connection until either side closes it.
   *
   * @param answer handles each control message
   * @param received called for each frame
   */
  connect(answer: (message: CoordinatorMessage) => unknown, received: () => unknown = () => {}): Promise<void> {
    if (this.lines.length > 0) this.lines.push({ cut: true });
    this.#socket = new WebSocket(`ws://127.0.0.1:${this.#run.server.port}/v1/run`, { perMessageDeflate: false });
    const wire = overWebSocket(this.#socket);
    const sendFrame = (frame: Frame, sent: () => void): void => {
      this.#write('island', joined(frame));
      wire.sendFrame(frame, sent);
    };
    const send = (text: string): void => {
      this.lines.push({ from: 'island', text });
      wire.send(text);
    };
    this.#channel = new Channel<typeof coordinatorMessageSchema, IslandMessage>(
      { send, sendFrame },
      coordinatorMessageSchema,
      1e7,
    );
    this.#channel.resumeFrom(this.#beginnings);
    return new Promise((resolve, reject) => {
      this.#socket.on('error', reject);
      this.#socket.on('close', () => {
        this.#beginnings = this.#channel.beginnings;
        resolve();
      });
      this.#socket.on('message', (data: Buffer, isBinary) => {
        // Messages in flight when this side closed are not recorded.
        if (this.#socket.readyState !== WebSocket.OPEN) return;
        if (isBinary) {
          this.#write('coordinator', data);
          void this.#channel.frame(data);
          return received();
        }
        const text = data.toString();
        this.lines.push({ from: 'coordinator', text });
        return answer(this.#channel.message(text, MAX_WELCOME_BYTES)!);
      });
    });
  }

  #write(from: 'island' | 'coordinator', frame: Uint8Array): void {
    let end = frame.length;
    while (frame[end - 1] === 0) end--;
    const zeros = frame.length - end;
    const short = zeros > 1_000 ? { frame: frame.subarray(0, end), zeros } : { frame };
    this.lines.push({ from, ...short, frame: Buffer.from(short.frame).toString('base64') });
  }

  say(message: IslandMessage): void {
    this.#channel.send(message);
  }

  /** @param invitation null if the run already knows this island */
  async hello({ nonce }: { readonly nonce: string }, invitation: string | null = null): Promise<void> {
    this.say(await helloOf('attic', this.identity, nonce, invitation));
  }

  resume(held: object = {}): void {
    const beginnings = this.#beginnings.map(({ hash, received }) => ({ hash, bytes: received }));
    this.say({ ...FRESH, holds: [], beginnings, ...held });
  }

  /** Sends the standard responses for joining and training. */
  usual(message: CoordinatorMessage): void {
    if (message.kind === 'welcome') this.say({ kind: 'ready', restored: null });
    if (message.kind !== 'evaluate') return;
    for (const part of message.parts)
      this.say({ kind: 'evaluated', evaluation: message.evaluation, part, lossSum: 30, tokens: 10 });
  }

  async contribution(numbers: Float32Array<ArrayBuffer>): Promise<Packed> {
    const payload = new Uint8Array(numbers.buffer);
    const hash = await contentHash(payload);
    const signature = await this.identity.sign(updateText(RUN, FIRST_UPDATE, hash));
    return { content: { ...FIRST_UPDATE, signature }, payload, hash };
  }

  async transfer(packed: Packed, from = 0): Promise<void> {
    await this.#channel.transfer(packed, from);
  }

  /** Sends only the first piece, then closes the connection. */
  breakOff(packed: Packed): void {
    const [first] = encodeFrames(packed);
    this.#write('island', joined(first!));
    overWebSocket(this.#socket).sendFrame(first!, () => this.end());
  }

  end(): void {
    this.#socket.close();
  }
}

async function record(
  live: (island: RecordedIsland, run: Hosted) => Promise<void>,
  elements?: number,
): Promise<readonly SessionLine[]> {
  const run = await hosted({}, elements === undefined ? {} : { elements });
  const island = new RecordedIsland(run, await identityFromPem(TEST_KEY));
  try {
    await live(island, run);
    return island.lines;
  } finally {
    await run.close();
  }
}

const LEAVING = { kind: 'leaving', reason: 'stopped by its owner' } as const;

/** Joins, reports energy, validates, is merged once, gets a receipt, and leaves. */
const joins = async (island: RecordedIsland, run: Hosted): Promise<void> => {
  const invitation = await run.invite();
  await island.connect(async (message) => {
    if (message.kind === 'welcome') island.say({ kind: 'alive' });
    island.usual(message);
    if (message.kind === 'challenge') return island.hello(message, invitation);
    if (message.kind === 'admitted') return island.resume();
    if (message.kind === 'receipt') return island.say(LEAVING);
    if (message.kind === 'pull') return island.transfer(await island.contribution(Float32Array.of(1, 2, 3, 4, 5, 6)));
    if (message.kind !== 'start') return;
    island.say({ kind: 'progress', ...PROGRESS });
    island.say({ kind: 'energy', account: '0123456789abcdef', totals: ENERGY });
    return island.say({ kind: 'due', fragment: 0, version: 0, slackMs: 0 });
  });
};

/** The element count of a two-piece payload. */
const LONG_ELEMENTS = PIECE_BYTES / 4 + 1_000;

/** The connection breaks during a download and again during an upload; both resume. */
const resumes = async (island: RecordedIsland, run: Hosted): Promise<void> => {
  const invitation = await run.invite();
  const packed = await island.contribution(new Float32Array(LONG_ELEMENTS));
  let frames = 0;
  await island.connect(
    (message) => {
      if (message.kind === 'challenge') return island.hello(message, invitation);
      if (message.kind === 'admitted') return island.resume();
    },
    // The preparation, and the first piece of the fragment.
    () => ++frames === 2 && island.end(),
  );
  await island.connect((message) => {
    island.usual(message);
    if (message.kind === 'challenge') return island.hello(message);
    if (message.kind === 'admitted') return island.resume();
    if (message.kind === 'start') return island.say({ kind: 'due', fragment: 0, version: 0, slackMs: 0 });
    if (message.kind === 'pull') return island.breakOff(packed);
  });
  let from = 0;
  await island.connect((message) => {
    if (message.kind === 'challenge') return island.hello(message);
    // The downloaded and uploaded payloads are both all zeros, so they have the same hash.
    if (message.kind === 'admitted')
      return island.resume({ run: RUN, holds: [{ version: 0, newest: 0, round: 1, hash: packed.hash }] });
    if (message.kind === 'welcome') from = message.beginnings[0]!.bytes;
    island.usual(message);
    if (message.kind === 'start') return island.say({ kind: 'due', fragment: 0, version: 0, slackMs: 0 });
    if (message.kind === 'pull') return island.transfer(packed, from);
    if (message.kind === 'receipt') return island.say(LEAVING);
  });
};

/** The owner's policy pauses the island: it uploads its work, sleeps, and reconnects. */
const rests = async (island: RecordedIsland, run: Hosted): Promise<void> => {
  const invitation = await run.invite();
  const numbers = Float32Array.of(1, 2, 3, 4, 5, 6);
  const packed = await island.contribution(numbers);
  await island.connect((message) => {
    island.usual(message);
    if (message.kind === 'challenge') return island.hello(message, invitation);
    if (message.kind === 'admitted') return island.resume();
    if (message.kind === 'pull') return island.transfer(packed);
    if (message.kind === 'receipt') return island.end();
    if (message.kind !== 'start') return;
    island.say({ kind: 'progress', ...PROGRESS });
    return island.say({
      kind: 'standing',
      state: 'away',
      reason: 'quiet-hours',
      next: { what: 'it trains again', atS: Math.ceil(Date.now() / 1000) + 3_600 },
      fix: null,
      due: [{ fragment: 0, version: 0 }],
    });
  });
  await island.connect((message) => {
    if (message.kind === 'challenge') return island.hello(message);
    if (message.kind === 'admitted')
      return island.resume({ run: RUN, holds: [{ version: 1, newest: 1, round: 2, hash: packed.hash }] });
    island.usual(message);
    if (message.kind === 'start') return island.say(LEAVING);
  });
};

/** Presents an invitation signed by another host. */
const isRefused = async (island: RecordedIsland): Promise<void> => {
  const stranger = await newIdentity();
  const expiresAt = Math.floor(Date.now() / 1000) + 60;
  const invitation = await signInvitation({ run: RUN, role: 'island', id: 'i', uses: 1, expiresAt }, stranger);
  await island.connect((message) => (message.kind === 'challenge' ? island.hello(message, invitation) : undefined));
};

/** Sessions by file name. */
export const recordSessions = async (): Promise<Readonly<Record<string, readonly SessionLine[]>>> => ({
  session: await record(joins),
  'session-resumed': await record(resumes, LONG_ELEMENTS),
  'session-away': await record(rests),
  'session-refused': await record(isRefused),
});
