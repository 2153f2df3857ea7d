import { HelioError } from '../../util/errors.ts';
import { RequestError } from './connection.ts';

interface Lookup<Item> {
  readonly kind: 'job' | 'sweep';
  /** The server, for messages. */
  readonly origin: string;
  readonly byId: () => Promise<Item>;
  /** Newest first. */
  readonly list: () => Promise<readonly Item[]>;
}

/** Finds a job or sweep by its id, or by a name that only one has. @throws HelioError HELIO-1005 or HELIO-1006 */
export async function findNamed<Item extends { readonly id: string; readonly name: string }>(
  named: string,
  { kind, origin, byId, list }: Lookup<Item>,
): Promise<Item> {
  if (new RegExp(`^${kind}-[\\w-]+$`).test(named)) {
    try {
      return await byId();
    } catch (error) {
      // A name may look like an id.
      if (!(error instanceof RequestError && [400, 404].includes(error.status))) throw error;
    }
  }
  const found = (await list()).filter(({ name }) => name === named);
  if (found.length === 1) return found[0]!;
  if (found.length === 0)
    throw new HelioError(
      'HELIO-1005',
      `You have no ${kind} ${named} on ${origin}.`,
      'List your jobs and sweeps with `heliotrope runs status`.',
    );
  throw new HelioError(
    'HELIO-1006',
    `${found.length} of your ${kind}s are named ${named}.`,
    `Give the id instead. The newest is ${found[0]!.id}.`,
  );
}
