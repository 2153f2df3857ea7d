import { type Fragment, fragmentsIn } from '../../../exchange/outer/fragments/fragments.ts';
import { decodeFloats } from '../../../exchange/protocol/frame.ts';
import { contentHash } from '../../../exchange/protocol/hash.ts';
import { refusalSubcode } from '../../../exchange/protocol/released-sentences.ts';
import { hasBaseFile } from '../../../exchange/protocol/run-file/requirements.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { LEFT_AFTER_REVIEW } from '../../../exchange/protocol/status.ts';
import { requireMemory } from '../../../ml/engine/machine-memory.ts';
import { HelioError } from '../../../util/errors.ts';
import type { Terms } from '../../core/contract.ts';
import { type HelloFields, helloOf, readWelcome } from '../../core/handshake.ts';
import { islandMemoryNeed } from '../../core/memory-need.ts';
import type { IslandPlatform } from '../../core/platform.ts';
import type { Welcome } from '../../core/state.ts';
import type { Assignment } from '../../core/trainer-interface.ts';
import { SecAggClient } from '../../features/secagg/client.ts';
import { ReconnectingConnection, type ReconnectingConnectionOptions } from '../../transport/reconnecting-connection.ts';
import { openWebSocket } from '../transport/web-socket-wire.ts';

/** A run as offered to a site: the terms to approve, and the data preprocessing. */
export interface RunOffer {
  readonly terms: Terms;
  readonly job: Job;
  /** The run's preprocessing (tokenizer or table layout) as JSON; see `job-data.ts`. */
  readonly preparation: string;
}

export interface RunOfferWithModel extends RunOffer {
  readonly model: {
    readonly fragments: readonly Fragment[];
    /** The model's parameters, one flat array per fragment. */
    readonly parameters: readonly Float32Array[];
    /** Frozen base weights; null for full training. They are in a file if the connection's `sink` chose one. */
    readonly base: Assignment['base'];
  };
}

/** The part of the preprocessing that a contract lists. Text data has no columns. */
interface Table {
  readonly layout?: Record<'features' | 'targets', readonly { readonly name: string }[]>;
}

/**
 * Joins a run to read its terms, and leaves before the model is sent. It uploads nothing, and can join later with the
 * same identity.
 * @returns undefined if aborted
 * @throws HelioError HELIO-4002 if the coordinator is unreachable, HELIO-4003 if it refuses
 */
export async function readTerms(
  host: HelloFields & Pick<IslandPlatform, 'say'>,
  options: Omit<ReconnectingConnectionOptions, 'openWire'>,
  signal: AbortSignal,
): Promise<RunOffer | undefined> {
  return read(host, options, signal, ({ preparation }) => preparation !== undefined);
}

/** Like {@link readTerms}, but also downloads the model. */
export async function readModel(
  host: HelloFields & Pick<IslandPlatform, 'say'>,
  options: Omit<ReconnectingConnectionOptions, 'openWire'>,
  signal: AbortSignal,
): Promise<RunOfferWithModel | undefined> {
  const offer = await read(host, options, signal, ({ welcome, preparation, base, parameters }) => {
    const { fragments, job, manifest } = welcome!;
    // Check memory early: this first runs once the preprocessing has arrived, before the weights download.
    const need = islandMemoryNeed(job, fragmentsIn(manifest));
    if (need !== undefined) requireMemory(need);
    const hasBase = !hasBaseFile(job) || base !== null;
    return preparation !== undefined && hasBase && fragments.every((fragment) => parameters[fragment] !== undefined);
  });
  return offer as RunOfferWithModel | undefined;
}

interface Received {
  welcome: Welcome | undefined;
  preparation: Uint8Array | undefined;
  base: Assignment['base'];
  readonly parameters: Float32Array[];
}

async function read(
  host: HelloFields & Pick<IslandPlatform, 'say'>,
  options: Omit<ReconnectingConnectionOptions, 'openWire'>,
  signal: AbortSignal,
  isEnough: (received: Received) => boolean,
): Promise<RunOffer | undefined> {
  let hasRead = false;
  // The disconnect after reading is expected, so do not log it.
  const log = (sentence: string): void => (hasRead ? undefined : options.log(sentence));
  const connection = new ReconnectingConnection({ ...options, log, openWire: openWebSocket });
  signal.addEventListener('abort', () => connection.close());
  const received: Received = { welcome: undefined, preparation: undefined, base: null, parameters: [] };
  try {
    for (;;) {
      const item = await connection.next(1_000);
      if (item === null) return undefined;
      if (item === 'timeout' || item.kind === 'connected' || item.kind === 'lost') continue;
      if (item.kind === 'received') {
        const { content, payload, sink } = item;
        if (content.kind === 'preparation') received.preparation = payload;
        if (content.kind === 'base') received.base = sink?.file === undefined ? payload : { file: sink.file };
        if (content.kind === 'global') received.parameters[content.fragment] = decodeFloats(payload);
        if (received.welcome === undefined || !isEnough(received)) continue;
        hasRead = true;
        connection.send({ kind: 'leaving', reason: LEFT_AFTER_REVIEW });
        const { base, parameters } = received;
        const model = { fragments: fragmentsIn(received.welcome.manifest), parameters, base };
        return {
          ...(await offerOf(received.welcome, received.preparation!)),
          ...(parameters.length > 0 ? { model } : {}),
        };
      }
      const { message } = item;
      if (message.kind === 'challenge') {
        const run = message.run ?? '';
        const hello = await helloOf(host, message.nonce, run);
        const masking = message.secure && (await new SecAggClient(host.name, host.identity).maskingKey(run));
        connection.send(masking ? { ...hello, masking } : hello);
      } else if (message.kind === 'admitted') connection.send({ kind: 'resume', run: null, holds: [], beginnings: [] });
      else if (message.kind === 'welcome') received.welcome = readWelcome(message).welcome;
      else if (message.kind === 'standing' && message.next !== null) host.say(message.next.what);
      else if (message.kind === 'refused')
        throw new HelioError('HELIO-4003', message.what, message.remedy, { subcode: refusalSubcode(message) });
    }
  } finally {
    connection.close();
  }
}

async function offerOf({ run, hostKey, job, manifest }: Welcome, payload: Uint8Array): Promise<RunOffer> {
  const preparation = new TextDecoder().decode(payload);
  const { layout } = JSON.parse(preparation) as Table;
  const names = (of: 'features' | 'targets'): string[] => layout![of].map(({ name }) => name);
  const terms = {
    run,
    hostKey,
    parameters: manifest.tensors.reduce((sum, { shape }) => sum + shape.reduce((size, n) => size * n, 1), 0),
    columns: layout === undefined ? null : { features: names('features'), targets: names('targets') },
    preparation: await contentHash(payload),
    job,
  };
  // Round-trip through JSON to drop undefined keys, as in the stored contract.
  return { terms: JSON.parse(JSON.stringify(terms)) as Terms, job, preparation };
}
