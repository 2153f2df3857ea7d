import { helloText } from '../protocol/identity.ts';
import { runInvitedTo } from '../protocol/invitation.ts';
import type { IslandMessage } from '../protocol/messages.ts';
import { CAPABILITIES, OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../protocol/versions.ts';
import { HelioError } from '../util/errors.ts';
import type { IslandHost } from './host.ts';

/** What an island says of itself. */
export type Introduced = Pick<
  IslandHost,
  | 'name'
  | 'identity'
  | 'invitation'
  | 'software'
  | 'threads'
  | 'engine'
  | 'kind'
  | 'data'
  | 'evaluates'
  | 'place'
  | 'exchangesDirectly'
  | 'fetchesResult'
  | 'upBitsPerS'
>;

/**
 * An island's hello: its identity, with the challenge signed for this run only.
 *
 * @throws HelioError HELIO-4003 when the invitation is for another run than is hosted there: a host must not get a signature that is good with another one
 */
export async function helloOf(
  host: Introduced,
  nonce: string,
  run: string,
): Promise<IslandMessage & { readonly kind: 'hello' }> {
  const { name, identity, invitation, software, threads, engine, kind } = host;
  const invited = invitation === null ? undefined : runInvitedTo(invitation);
  if (invited !== undefined && invited !== run)
    throw new HelioError(
      'HELIO-4003',
      `The run ${run} is hosted there, and the invitation is for ${invited}.`,
      'Ask the host for an invitation to this run.',
    );
  return {
    kind: 'hello',
    protocol: PROTOCOL_VERSION,
    oldest: OLDEST_PROTOCOL,
    capabilities: CAPABILITIES.filter(
      (name) =>
        (name !== 'files' || host.data.kind === 'shared') &&
        (name !== 'gather' || host.exchangesDirectly === true) &&
        (name !== 'result' || host.fetchesResult === true),
    ),
    island: name,
    key: identity.publicKey,
    signature: await identity.sign(helloText(nonce, run, name)),
    invitation,
    software,
    threads,
    host: kind,
    evaluates: host.evaluates,
    ...(host.place === undefined ? {} : { place: host.place }),
    ...(host.upBitsPerS == null ? {} : { upBitsPerS: host.upBitsPerS }),
    engine: { ...engine, onProcessor: [...engine.onProcessor] },
  };
}
