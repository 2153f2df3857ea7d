import { sha256 } from '@noble/hashes/sha2.js';
import { type Contributor, MAX_COMMITTEE, SEED_BYTES } from '../../protocol/secure-sum.ts';
import type { SumContext } from './committee.ts';
import type { Random } from './keys.ts';
import type { Mask } from './masks.ts';
import { combine, type Share } from './shamir.ts';
import { seedsToOpen, signOf } from './site.ts';

/** Committee members' responses, by position in the committee. */
export type Answers = ReadonlyMap<number, Uint8Array>;

export const answerBytes = (context: SumContext, contributors: readonly Contributor[]): number =>
  SEED_BYTES * seedsToOpen(context, contributors).reduce((sum, { seeds }) => sum + seeds.length, 0);

export type Unmasking =
  /** Success: adding `masks` to the secure sum removes the masks that did not cancel. */
  | { readonly kind: 'open'; readonly masks: readonly Mask[] }
  /** Too few committee members have responded to reach the secret-sharing threshold. */
  | { readonly kind: 'waiting' }
  /** No subset of responses matches this contributor's commitment: it or some committee members are malicious. */
  | { readonly kind: 'unfit'; readonly contributor: number };

/**
 * The coordinator's side of secure aggregation: reconstructs the seeds of all masks that do not cancel. Each seed is
 * checked against its commitment; on a mismatch, other subsets of shares are tried.
 *
 * @param commitments one per contributor, in order
 * @param answers each {@link answerBytes} long
 * @param random picks the subsets of a large committee, so that malicious members cannot predict them
 */
export function unmask(
  context: SumContext,
  contributors: readonly Contributor[],
  commitments: readonly Uint8Array[],
  answers: Answers,
  random: Random,
): Unmasking {
  const { threshold } = context;
  if (answers.size < threshold) return { kind: 'waiting' };
  const members = [...answers.keys()];
  const masks: Mask[] = [];
  // Try the last subset of shares that worked first, so that a malicious member costs only one search.
  let trusted: readonly number[] = members.slice(0, threshold);
  let begin = 0;
  for (const [contributor, { seeds }] of seedsToOpen(context, contributors).entries()) {
    const of = contributors[contributor]!.site;
    const from = begin;
    begin += SEED_BYTES * seeds.length;
    let opened = combine(sharesOf(answers, trusted, from, begin));
    for (const [i, seed] of seeds.entries()) {
      const [first, last] = [SEED_BYTES * i, SEED_BYTES * (i + 1)];
      const committed = commitments[contributor]!.subarray(SEED_BYTES * seed.place, SEED_BYTES * (seed.place + 1));
      const fits = (bytes: Uint8Array): boolean => isSame(sha256(bytes), committed);
      if (!fits(opened.subarray(first, last))) {
        const honest = firstOf(choices(members, threshold, random), (choice) =>
          fits(combine(sharesOf(answers, choice, from + first, from + last))),
        );
        if (honest === undefined) return { kind: 'unfit', contributor };
        trusted = honest;
        opened = combine(sharesOf(answers, trusted, from, begin));
      }
      masks.push({ seed: opened.slice(first, last), sign: signOf(of, seed.with) === 1 ? -1 : 1 });
    }
  }
  return { kind: 'open', masks };
}

const sharesOf = (answers: Answers, members: readonly number[], begin: number, end: number): readonly Share[] =>
  members.map((member) => ({ holder: member + 1, bytes: answers.get(member)!.subarray(begin, end) }));

const isSame = (a: Uint8Array, b: Uint8Array): boolean => a.length === b.length && a.every((byte, i) => byte === b[i]);

function firstOf<T>(items: Iterable<T>, isWanted: (item: T) => boolean): T | undefined {
  for (const item of items) if (isWanted(item)) return item;
  return undefined;
}

/** Subsets tried in a large committee. With 8 of 72 members malicious and 41 needed, one in 1,500 is all honest. */
const MAX_TRIES = 4_000;

/** Yields all subsets of a small committee (120 for ten members), or random subsets of a large one. */
function* choices(members: readonly number[], count: number, random: Random): Generator<readonly number[]> {
  if (members.length <= MAX_COMMITTEE) return yield* subsets(members, count);
  for (let i = 0; i < MAX_TRIES; i++) {
    const lots = random(2 * members.length);
    const lot = new Uint16Array(lots.buffer, lots.byteOffset, members.length);
    yield members
      .map((_, place) => place)
      .sort((a, b) => lot[a]! - lot[b]!)
      .slice(0, count)
      .map((place) => members[place]!);
  }
}

function* subsets(of: readonly number[], count: number): Generator<readonly number[]> {
  if (count === 0) return yield [];
  for (let i = 0; i + count <= of.length; i++)
    for (const rest of subsets(of.slice(i + 1), count - 1)) yield [of[i]!, ...rest];
}
