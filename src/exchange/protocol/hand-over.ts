import { z } from 'zod';
import { contentHash, HASH_PATTERN } from './hash.ts';

/**
 * Hand-over of a run from one island to the next (capability `hand-over`).
 *
 * 1. ← `relieve`: the island stops, has all its steps merged, and answers → `relieved`.
 * 2. ← `send-optimizer`: it uploads its optimizer state. The host also asks for this after merges, as a backup.
 * 3. ← `released`: it may disconnect.
 * 4. ← `load-optimizer`, the state, and `start` go to the next island, which takes no step before it has the state.
 *
 * A run that pauses in place asks in step 2 to `keep` the state, and the island answers → `kept-optimizer`. The next
 * island on that machine says the same when it joins, and loads the state from its disk. If the run moves instead, the
 * machine uploads the state with → `deliver-optimizer`.
 */

/** The state is sent as separate transfers of this size, so that updates and messages need not wait for all of it. */
export const STATE_PART_BYTES = 4 * 2 ** 20;

/** Two float32 moments per trained parameter, plus counters. */
export const maxStateBytes = (trainedParameters: number): number => 8 * trainedParameters + 4_096;

/** A state up to this size costs too little to save on. */
export const SMALL_STATE_BYTES = 2 ** 22;

/**
 * The optimizer forgets an error in its state within some twenty steps, which matters only in a short run. A long run
 * therefore sends its moments in bfloat16, and is backed up rarely.
 *
 * For LoRA on a tiny base, a state that was a third of the run out of date raised the loss by 0.18 % after 24 steps,
 * and by 0.003 % after 600 (one seed).
 */
export const isLongRun = (steps: number): boolean => steps > 500;

/** The bytes per moment in which a state travels that has `exactBytes` in float32. */
export const handedValueBytes = (exactBytes: number, runSteps: number): 2 | 4 =>
  isLongRun(runSteps) && exactBytes > 2 * SMALL_STATE_BYTES ? 2 : 4;

export const countStateParts = (bytes: number): number => Math.ceil(bytes / STATE_PART_BYTES);

export const statePartBytes = (bytes: number, index: number): number =>
  Math.min(STATE_PART_BYTES, bytes - index * STATE_PART_BYTES);

/** Numbers the host's requests and offers, so that the parts of a superseded one are recognized. */
const transfer = z.int().min(0);

/** In either direction: part `index` of an optimizer state of `bytes`. */
export const statePartSchema = z.object({
  kind: z.literal('optimizer'),
  transfer,
  index: z.int().min(0),
  bytes: z.int().min(1),
});
export type StatePart = z.output<typeof statePartSchema>;

/** The transfers of a state, each hashed when it is needed. */
export async function* statePartsOf(transfer: number, state: Uint8Array) {
  for (let index = 0; index < countStateParts(state.length); index++) {
    const payload = state.subarray(index * STATE_PART_BYTES, (index + 1) * STATE_PART_BYTES);
    const content: StatePart = { kind: 'optimizer', transfer, index, bytes: state.length };
    yield { content, payload, hash: await contentHash(payload) };
  }
}

/** The content hash of the global parameters that an optimizer state belongs to. */
const model = z.string().regex(HASH_PATTERN);

export const handOverIslandSchemas = [
  z.object({ kind: z.literal('kept-optimizer'), model }),
  /** Takes the place of `resume`. The host answers `send-optimizer` if it needs the state, and then `released`. */
  z.object({ kind: z.literal('deliver-optimizer'), model }),
  z.object({ kind: z.literal('relieved') }),
  /** The island cannot upload the requested state, or has rejected the offered one. */
  z.object({ kind: z.literal('optimizer-failed'), transfer, reason: z.string().max(500) }),
] as const;

export const handOverCoordinatorSchemas = [
  z.object({ kind: z.literal('relieve') }),
  /** An island that cannot `keep` the state uploads it. */
  z.object({ kind: z.literal('send-optimizer'), transfer, keep: z.boolean().optional() }),
  z.object({ kind: z.literal('released') }),
  /** `bytes: 0` withdraws the offer. `ifNewer`: the island keeps a state of its own that has at least as many updates. */
  z.object({
    kind: z.literal('load-optimizer'),
    transfer,
    bytes: z.int().min(0),
    ifNewer: z.boolean(),
    /** The island loads the state that it has kept, and no parts follow. */
    kept: z.boolean().optional(),
  }),
] as const;
