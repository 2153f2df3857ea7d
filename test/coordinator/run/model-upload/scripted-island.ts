import { WebSocket } from 'ws';
import { type Fragment, fragmentsIn, pack, unpack } from '../../../../src/exchange/outer/fragments/fragments.ts';
import { Channel, overWebSocket } from '../../../../src/exchange/protocol/channel.ts';
import { decodeFloats } from '../../../../src/exchange/protocol/frame.ts';
import { contentHash } from '../../../../src/exchange/protocol/hash.ts';
import { helloText, type Identity, newIdentity, updateText } from '../../../../src/exchange/protocol/identity.ts';
import { readLink } from '../../../../src/exchange/protocol/invitation.ts';
import {
  type CoordinatorMessage,
  coordinatorMessageSchema,
  islandPath,
  MAX_WELCOME_BYTES,
  NO_PROGRESS,
} from '../../../../src/exchange/protocol/messages.ts';
import { OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../../../../src/exchange/protocol/versions.ts';

type Told<K extends CoordinatorMessage['kind']> = CoordinatorMessage & { readonly kind: K };

export interface ScriptedOptions {
  readonly name?: string;
  readonly identity?: Identity;
  readonly evaluates?: boolean;
  /** The change that a round of training makes to each value. */
  readonly train?: (value: number) => number;
  /** Disconnects without notice after this many merged fragments. */
  readonly leavesAfter?: number;
  /** If given, the island stays connected after its welcome, and never becomes ready. */
  readonly onWelcome?: (welcome: Told<'welcome'>) => void;
}

export interface Scripted {
  readonly welcome: Told<'welcome'> | undefined;
  readonly preparation: unknown;
  /** The reason that the run ended, or the refusal. */
  readonly end: Told<'stop'>['reason'] | Told<'refused'> | 'left';
  /** The island's copy of the model. */
  readonly parameters: ReadonlyMap<string, Float32Array>;
  readonly heard: readonly CoordinatorMessage['kind'][];
}

/** @returns 'welcome', or the refusal */
export const tryToJoin = (link: string, name: string): Promise<unknown> =>
  new Promise((resolve) => {
    void takePart(link, { name, onWelcome: () => resolve('welcome') }).then(({ end }) => resolve(end), resolve);
  });

/** Joins like a Python island, using only the protocol and tensor names. */
export async function takePart(link: string, options: ScriptedOptions = {}): Promise<Scripted> {
  const { name = 'torch', evaluates = false, train = (value) => value + 1, leavesAfter } = options;
  const identity = options.identity ?? (await newIdentity());
  const { addresses, run: place, invitation } = readLink(link);
  const socket = new WebSocket(`ws://${addresses[0]}${islandPath(place)}`, { perMessageDeflate: false });
  const channel = new Channel<typeof coordinatorMessageSchema, unknown>(
    overWebSocket(socket),
    coordinatorMessageSchema,
    1e9,
  );
  const heard: CoordinatorMessage['kind'][] = [];
  const places: Told<'place'>[] = [];
  let [run, merges, isTraining] = ['', 0, false];
  let welcome: Told<'welcome'> | undefined;
  let preparation: unknown;
  let fragments: readonly Fragment[] = [];
  let wanted = new Set<number>();
  const parameters = new Map<string, Float32Array>();

  const trainUntilDue = (fragment: number): void => {
    const { version, stepsUntilDue } = places[fragment]!;
    if (!isTraining || stepsUntilDue === 0) return;
    for (const { name: tensor } of fragments[fragment]!.tensors)
      parameters.set(tensor, parameters.get(tensor)!.map(train));
    channel.send({ kind: 'progress', ...NO_PROGRESS, step: 5 * (merges + 1), tokens: 50 * (merges + 1), loss: 2.5 });
    channel.send({ kind: 'due', fragment, version, slackMs: 0 });
  };
  const contribute = async (fragment: number): Promise<void> => {
    const { version, round, stepsUntilDue: steps } = places[fragment]!;
    const payload = new Uint8Array(pack(fragments[fragment]!, parameters).buffer as ArrayBuffer);
    const update = {
      fragment,
      version,
      round: round + 1,
      steps,
      tokens: 10 * steps,
      form: 'parameters',
      codec: 'f32',
    } as const;
    const hash = await contentHash(payload);
    const signature = await identity.sign(updateText(run, update, hash));
    await channel.transfer({ content: { kind: 'contribution', ...update, signature }, payload, hash });
  };

  const end = await new Promise<Scripted['end']>((resolve, reject) => {
    const told = async (message: CoordinatorMessage): Promise<void> => {
      heard.push(message.kind);
      switch (message.kind) {
        case 'challenge':
          run = message.run!;
          return channel.send({
            kind: 'hello',
            protocol: PROTOCOL_VERSION,
            oldest: OLDEST_PROTOCOL,
            capabilities: ['step-checks'],
            island: name,
            key: identity.publicKey,
            signature: await identity.sign(helloText(message.nonce, run, name)),
            invitation,
            software: 'a script',
            threads: 1,
            host: 'process',
            evaluates,
            engine: { device: 'cpu', onProcessor: [] },
          });
        case 'admitted':
          return channel.send({ kind: 'resume', run: null, holds: [], beginnings: [] });
        case 'welcome':
          welcome = message;
          fragments = fragmentsIn(message.manifest);
          if (options.onWelcome === undefined) wanted = new Set(message.fragments);
          return options.onWelcome?.(message);
        case 'place':
          places[message.fragment] = message;
          return;
        case 'start':
          isTraining = true;
          for (const fragment of fragments.keys()) trainUntilDue(fragment);
          return;
        case 'pull':
          return contribute(message.fragment);
        case 'evaluate':
          for (const part of message.parts)
            channel.send({ kind: 'evaluated', evaluation: message.evaluation, part, lossSum: 30, tokens: 10 });
          return;
        case 'checkpoint':
          return channel.send({ kind: 'saved', checkpoint: message.checkpoint });
        case 'stop':
          resolve(message.reason);
          return socket.close();
        case 'refused':
          return resolve(message);
        default:
          return;
      }
    };
    const received = async (data: Buffer): Promise<void> => {
      const transfer = await channel.frame(data);
      if (transfer === undefined) return;
      const { content, payload } = transfer;
      if (content.kind === 'preparation') preparation = JSON.parse(new TextDecoder().decode(payload));
      if (content.kind !== 'global' && content.kind !== 'merged') return;
      for (const [tensor, data] of unpack(fragments[content.fragment]!, decodeFloats(payload)))
        parameters.set(tensor, data);
      if (content.kind === 'merged') {
        merges++;
        if (merges === leavesAfter) {
          resolve('left');
          return socket.terminate();
        }
        return trainUntilDue(content.fragment);
      }
      if (wanted.delete(content.fragment) && wanted.size === 0) channel.send({ kind: 'ready', restored: null });
    };
    // Messages must be handled in order.
    let before: Promise<void> = Promise.resolve();
    socket.on('message', (data: Buffer, isBinary) => {
      before = before.then(async () => {
        if (isBinary) return received(data);
        const message = channel.message(data.toString(), MAX_WELCOME_BYTES);
        if (message !== undefined) await told(message);
      });
      before.catch(reject);
    });
    socket.on('error', reject);
    socket.on('close', () => resolve('left'));
  });
  return { welcome, preparation, end, parameters, heard };
}
