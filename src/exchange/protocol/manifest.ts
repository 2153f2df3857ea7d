import { z } from 'zod';
import { NUMBER_CODECS } from './codec-names.ts';

/**
 * The manifest lists the tensors that a run exchanges and their layout in fragments. Islands follow it instead of their
 * own parameter order, so external PyTorch models are exchanged like built-in ones.
 */

const MAX_TENSORS = 100_000;
const MAX_ELEMENTS = 2 ** 40;

/** Kinds of running statistics. Both are merged by a weighted mean; a variance also stays positive. */
export const STATISTICS = ['mean', 'variance'] as const;
export type Statistic = (typeof STATISTICS)[number];

const tensorSchema = z.object({
  name: z.string().min(1).max(512),
  /** The tensor's shape; empty for a scalar. */
  shape: z.array(z.int().min(1).max(MAX_ELEMENTS)).max(8),
  /** Embeddings and output heads are merged by a plain mean when the run uses radial-directional averaging. */
  role: z.enum(['embedding', 'other']),
  /** Set for running statistics, such as batch norm's. They are the last tensors of their fragment. */
  statistic: z.enum(STATISTICS).exactOptional(),
  fragment: z.int().min(0).max(999),
  /** Offset in the fragment, in elements. */
  offset: z.int().min(0).max(MAX_ELEMENTS),
});

export const manifestSchema = z.object({
  tensors: z.array(tensorSchema).min(1).max(MAX_TENSORS),
  /** Fallback codecs that the coordinator may request from an island on a slow link. */
  thriftyCodecs: z.array(z.enum(NUMBER_CODECS)).max(NUMBER_CODECS.length).exactOptional(),
  /** Values per slice, if this connection uses the sliced exchange (`slices.ts`). A multiple of the codecs' block. */
  sliceElements: z.int().min(256).max(MAX_ELEMENTS).multipleOf(256).exactOptional(),
});
export type Manifest = z.output<typeof manifestSchema>;

export const elementsOfShape = (shape: readonly number[]): number => shape.reduce((product, d) => product * d, 1);

/** Checks a parsed manifest for gaps, duplicate names and empty fragments. Returns the problem, or undefined. */
export function manifestProblem({ tensors }: Manifest, fragments: number): string | undefined {
  const names = new Set<string>();
  const ends: number[] = Array.from({ length: fragments }, () => 0);
  const withStatistics = new Set<number>();
  for (const { name, shape, fragment, offset, statistic } of tensors) {
    if (names.has(name)) return `it names ${name} twice`;
    names.add(name);
    if (fragment >= fragments) return `it puts ${name} into fragment ${fragment} of ${fragments}`;
    if (offset !== ends[fragment])
      return `${name} begins at offset ${offset} of fragment ${fragment}, expected ${ends[fragment]}`;
    if (statistic !== undefined && offset === 0) return `fragment ${fragment} has no parameter before ${name}`;
    if (statistic !== undefined) withStatistics.add(fragment);
    else if (withStatistics.has(fragment)) return `${name} follows the statistics of fragment ${fragment}`;
    ends[fragment] = offset + elementsOfShape(shape);
    if (ends[fragment] > MAX_ELEMENTS) return `fragment ${fragment} has more than ${MAX_ELEMENTS} elements`;
  }
  const empty = ends.indexOf(0);
  return empty < 0 ? undefined : `fragment ${empty} is empty`;
}
