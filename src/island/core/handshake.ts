import { countFragments } from '../../exchange/outer/shared-momentum.ts';
import { helloText } from '../../exchange/protocol/identity.ts';
import { runInvitedTo } from '../../exchange/protocol/invitation.ts';
import { manifestProblem } from '../../exchange/protocol/manifest.ts';
import type { CoordinatorMessage, IslandMessage } from '../../exchange/protocol/messages.ts';
import { readJob } from '../../exchange/protocol/run-file/job.ts';
import { REQUIREMENTS } from '../../exchange/protocol/run-file/requirements.ts';
import { CAPABILITIES, OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../../exchange/protocol/versions.ts';
import { HelioError } from '../../util/errors.ts';
import type { IslandPlatform } from './platform.ts';
import type { Welcome } from './state.ts';

export type HelloFields = Pick<
  IslandPlatform,
  | 'name'
  | 'identity'
  | 'invitation'
  | 'software'
  | 'threads'
  | 'engine'
  | 'pyTorchDevice'
  | 'kind'
  | 'data'
  | 'evaluates'
  | 'place'
  | 'publicProfile'
  | 'exchangesDirectly'
  | 'exchangesSlices'
  | 'fetchesResult'
  | 'upBitsPerS'
  | 'answers'
  | 'loop'
>;

const NOT_IN_BROWSERS = [
  'rl',
  'published-base',
  ...REQUIREMENTS.filter((each) => each.needsPyTorch).map((each) => each.capability),
];

/**
 * Builds the `hello` message: the island's identity, capabilities and signature of the challenge for this run.
 * @throws HelioError HELIO-4003 if the invitation is for a different run, so that a host cannot obtain a signature that
 * is valid elsewhere
 */
export async function helloOf(
  platform: HelloFields,
  nonce: string,
  run: string,
): Promise<IslandMessage & { readonly kind: 'hello' }> {
  const { name, identity, invitation, software, threads, engine, kind } = platform;
  const invited = invitation === null ? undefined : runInvitedTo(invitation);
  if (invited !== undefined && invited !== run)
    throw new HelioError(
      'HELIO-4003',
      `This address hosts run ${run}, but the invitation is for run ${invited}.`,
      'Ask the host for an invitation to this run.',
    );
  return {
    kind: 'hello',
    protocol: PROTOCOL_VERSION,
    oldest: OLDEST_PROTOCOL,
    capabilities: CAPABILITIES.filter(
      (name) =>
        platform.loop?.supports(name) !== false &&
        (name !== 'files' || platform.data.kind === 'shared') &&
        (kind !== 'tab' || !NOT_IN_BROWSERS.includes(name)) &&
        ((name !== 'hand-over' && name !== 'ranges') || platform.data.kind !== 'own') &&
        (name !== 'step-checks' || platform.answers !== undefined) &&
        (name !== 'slices' || platform.exchangesSlices === true) &&
        (name !== 'gather' || platform.exchangesDirectly === true) &&
        (name !== 'result' || platform.fetchesResult === true),
    ),
    island: name,
    key: identity.publicKey,
    signature: await identity.sign(helloText(nonce, run, name)),
    invitation,
    software,
    threads,
    host: kind,
    evaluates: platform.evaluates,
    ...(platform.place === undefined ? {} : { place: platform.place }),
    ...(platform.publicProfile && { publicProfile: platform.publicProfile }),
    ...(platform.upBitsPerS == null ? {} : { upBitsPerS: platform.upBitsPerS }),
    engine:
      platform.pyTorchDevice === undefined
        ? { ...engine, onProcessor: [...engine.onProcessor] }
        : { device: platform.pyTorchDevice, onProcessor: [] },
  };
}

/**
 * Parses and validates a welcome message.
 * @returns the parsed message, and the run-file keys that this version does not know
 * @throws HelioError HELIO-4004 if the manifest is invalid, HELIO-4006 if the run needs another version
 */
export function readWelcome(message: CoordinatorMessage & { readonly kind: 'welcome' }): {
  readonly welcome: Welcome;
  readonly unknown: readonly string[];
} {
  const { job, unknown } = readJob(message.job);
  const fault = manifestProblem(message.manifest, countFragments(job.outer));
  if (fault !== undefined)
    throw new HelioError('HELIO-4004', `The run's manifest is invalid: ${fault}.`, 'Report it to the host of the run.');
  return { welcome: { ...message, job }, unknown };
}
