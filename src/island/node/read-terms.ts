import { requireMemory } from '../../ml/engine/machine-memory.ts';
import { type Fragment, fragmentsIn } from '../../outer/fragments.ts';
import { decodeFloats } from '../../protocol/frame.ts';
import { contentHash } from '../../protocol/hash.ts';
import type { Job } from '../../protocol/run-file.ts';
import { LEFT_AFTER_REVIEW } from '../../protocol/standing.ts';
import { HelioError } from '../../util/errors.ts';
import type { Terms } from '../contract.ts';
import { helloOf, type Introduced } from '../hello.ts';
import type { IslandHost } from '../host.ts';
import { islandMemoryNeed } from '../memory-need.ts';
import { ReconnectingConnection, type ReconnectingConnectionOptions } from '../reconnecting-connection.ts';
import { SecureSite } from '../secure-site.ts';
import type { Welcome } from '../state.ts';
import { readWelcome } from '../welcome.ts';
import { openWebSocket } from './web-socket-wire.ts';

/** A run as it is offered: what a site would agree to, and how its data would be read. */
export interface Offer {
  readonly terms: Terms;
  readonly job: Job;
  /** As JSON (`job-data.ts`). */
  readonly preparation: string;
}

/** With what training begins with. */
export interface WholeOffer extends Offer {
  readonly model: {
    readonly fragments: readonly Fragment[];
    /** One packed array a fragment. */
    readonly parameters: readonly Float32Array[];
    /** Frozen weights beside them; null where everything is trained. */
    readonly base: Uint8Array | null;
  };
}

/** What of a preparation a contract names; it may be of text, which has no columns. */
interface Table {
  readonly layout?: Record<'features' | 'targets', readonly { readonly name: string }[]>;
}

/**
 * Joins a run to read what it wants, and leaves before the model comes: it hands in nothing, and is the same island when it joins later.
 *
 * @returns undefined when it was stopped
 * @throws HelioError HELIO-4002 when no coordinator answers, HELIO-4003 when it refuses
 */
export async function readTerms(
  host: Introduced & Pick<IslandHost, 'say'>,
  options: Omit<ReconnectingConnectionOptions, 'openWire'>,
  signal: AbortSignal,
): Promise<Offer | undefined> {
  return read(host, options, signal, ({ preparation }) => preparation !== undefined);
}

/** The same, and waits for the model as well. */
export async function readModel(
  host: Introduced & Pick<IslandHost, 'say'>,
  options: Omit<ReconnectingConnectionOptions, 'openWire'>,
  signal: AbortSignal,
): Promise<WholeOffer | undefined> {
  const offer = await read(host, options, signal, ({ welcome, preparation, base, parameters }) => {
    const { fragments, job, manifest } = welcome!;
    // First called when the preparation has arrived, which is before the weights.
    const need = islandMemoryNeed(job, fragmentsIn(manifest));
    if (need !== undefined) requireMemory(need);
    const hasBase = job.model.lora === undefined || base !== null;
    return preparation !== undefined && hasBase && fragments.every((fragment) => parameters[fragment] !== undefined);
  });
  return offer as WholeOffer | undefined;
}

/** What has come so far. */
interface Came {
  welcome: Welcome | undefined;
  preparation: Uint8Array | undefined;
  base: Uint8Array | null;
  readonly parameters: Float32Array[];
}

async function read(
  host: Introduced & Pick<IslandHost, 'say'>,
  options: Omit<ReconnectingConnectionOptions, 'openWire'>,
  signal: AbortSignal,
  isEnough: (came: Came) => boolean,
): Promise<Offer | undefined> {
  let hasRead = false;
  // That the connection ends then is no loss.
  const log = (sentence: string): void => (hasRead ? undefined : options.log(sentence));
  const connection = new ReconnectingConnection({ ...options, log, openWire: openWebSocket });
  signal.addEventListener('abort', () => connection.close());
  const came: Came = { welcome: undefined, preparation: undefined, base: null, parameters: [] };
  try {
    for (;;) {
      const item = await connection.next(1_000);
      if (item === null) return undefined;
      if (item === 'timeout' || item.kind === 'connected' || item.kind === 'lost') continue;
      if (item.kind === 'received') {
        const { content, payload } = item;
        if (content.kind === 'preparation' || content.kind === 'base') came[content.kind] = payload;
        if (content.kind === 'global') came.parameters[content.fragment] = decodeFloats(payload);
        if (came.welcome === undefined || !isEnough(came)) continue;
        hasRead = true;
        connection.send({ kind: 'leaving', reason: LEFT_AFTER_REVIEW });
        const { base, parameters } = came;
        const model = { fragments: fragmentsIn(came.welcome.manifest), parameters, base };
        return { ...(await offerOf(came.welcome, came.preparation!)), ...(parameters.length > 0 ? { model } : {}) };
      }
      const { message } = item;
      if (message.kind === 'challenge') {
        const run = message.run ?? '';
        const hello = await helloOf(host, message.nonce, run);
        const masking = message.secure && (await new SecureSite(host.name, host.identity).maskingKey(run));
        connection.send(masking ? { ...hello, masking } : hello);
      } else if (message.kind === 'admitted') connection.send({ kind: 'resume', run: null, holds: [], beginnings: [] });
      else if (message.kind === 'welcome') came.welcome = readWelcome(message).welcome;
      else if (message.kind === 'standing' && message.next !== null) host.say(message.next.what);
      else if (message.kind === 'refused') throw new HelioError('HELIO-4003', message.what, message.remedy);
    }
  } finally {
    connection.close();
  }
}

async function offerOf({ run, hostKey, job, manifest }: Welcome, payload: Uint8Array): Promise<Offer> {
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
  // As it is in a file: what is compared later has no keys without a value.
  return { terms: JSON.parse(JSON.stringify(terms)) as Terms, job, preparation };
}
