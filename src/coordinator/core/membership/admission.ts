import { isMaskingKey } from '../../../exchange/privacy/secure-sum/keys.ts';
import { helloText, isSignedBy } from '../../../exchange/protocol/identity.ts';
import { readInvitation } from '../../../exchange/protocol/invitation.ts';
import type { IslandMessage } from '../../../exchange/protocol/messages.ts';
import { maskingKeyText } from '../../../exchange/protocol/secure-sum.ts';
import { HelioError } from '../../../util/errors.ts';
import type { RunState } from '../state.ts';
import { isKnown, type JoinCandidate, joinRejection } from './membership.ts';
import { allIslands } from './roster.ts';

/** Decides from an island's hello message whether it may join. */

export interface AdmissionContext {
  readonly run: string;
  /** The name that the run's owner types. */
  readonly name?: string | undefined;
  /** The public key that verifies invitations. */
  readonly hostKey: string;
  readonly nonce: string;
  /** The current Unix time in seconds. */
  readonly nowS: number;
}

export type Admission =
  /** `invitation` is null for a known island; otherwise this join must still be counted against its allowed uses. */
  | { readonly kind: 'admitted'; readonly invitation: JoinCandidate['invitation'] }
  /** The island is unknown and has no invitation, so the host must approve it. */
  | { readonly kind: 'ask-host' };

/**
 * With secure aggregation, every island needs a valid masking key: one unusable key would block the sum for all.
 *
 * @throws HelioError HELIO-4006 if the key is missing, HELIO-4003 if it is invalid or not signed by the island
 */
export async function requireMasking(
  run: string,
  { island, key, masking }: Pick<IslandMessage & { readonly kind: 'hello' }, 'island' | 'key' | 'masking'>,
): Promise<void> {
  if (masking === undefined)
    throw new HelioError(
      'HELIO-4006',
      'This run uses secure aggregation, which this island does not support.',
      "Install the host's version of Heliotrope.",
    );
  const text = maskingKeyText(run, island, masking.masking);
  if (isMaskingKey(masking.masking) && (await isSignedBy(key, text, masking.signature))) return;
  throw new HelioError(
    'HELIO-4003',
    `The masking key of island ${island} is invalid or not signed by the island.`,
    'Sign the masking key for this run.',
  );
}

/** @throws HelioError HELIO-4003 if two islands share a key: that adds no privacy to secure aggregation */
export function requireOwnKey(
  { islands }: Pick<RunState, 'islands'>,
  { island, key }: Pick<IslandMessage & { readonly kind: 'hello' }, 'island' | 'key'>,
): void {
  const twin = allIslands(islands).find(
    (other) => other.key === key && other.name !== island && other.status !== 'gone',
  );
  if (twin === undefined) return;
  throw new HelioError(
    'HELIO-4003',
    `The island ${twin.name} has the same key as ${island}: they share a state folder, and count as one site here.`,
    'Join each with a --state folder of its own.',
  );
}

/**
 * Verifies an island's signature and invitation.
 *
 * @param state is read again after each await, because another island may have joined meanwhile
 * @throws HelioError HELIO-4003 if the signature or invitation is invalid, HELIO-4005 if the island is banned or suspended
 */
export async function admission(
  { run, name, hostKey, nonce, nowS }: AdmissionContext,
  state: () => Pick<RunState, 'islands' | 'banned' | 'revoked' | 'suspended' | 'fragments'>,
  hello: Pick<IslandMessage & { readonly kind: 'hello' }, 'island' | 'key' | 'signature' | 'invitation'>,
): Promise<Admission> {
  if (!(await isSignedBy(hello.key, helloText(nonce, run, hello.island), hello.signature))) {
    throw new HelioError(
      'HELIO-4003',
      `The island ${hello.island} did not prove that it owns its key.`,
      'Sign the challenge of this connection.',
    );
  }
  const requireAllowed = (invitation: JoinCandidate['invitation']): void => {
    const objection = joinRejection(state(), { island: hello.island, key: hello.key, invitation }, undefined, name);
    if (objection !== null) throw new HelioError(objection.code, objection.what, objection.remedy);
  };
  requireAllowed(null);
  if (isKnown(state(), hello.island)) return { kind: 'admitted', invitation: null };
  if (hello.invitation === null) return { kind: 'ask-host' };
  const { id, uses } = await readInvitation(hello.invitation, hostKey, run, nowS);
  requireAllowed({ id, uses });
  return { kind: 'admitted', invitation: { id, uses } };
}
