/**
 * CI checks each behavior once, and `npm run test:soak` adds the repetitions: more seeds, random cases and
 * variants. A whole test for the soak is `it.runIf(IS_SOAK)`, with `[soak]` in its title.
 */
export const IS_SOAK = process.env.HELIOTROPE_SOAK === '1';

/** The number of random cases to try, given `count` for a soak run. */
export const cases = (count: number): number => (IS_SOAK ? count : Math.max(Math.min(count, 2), Math.ceil(count / 10)));

/** The variants to try: the first `count`, or all in a soak run. */
export const firstVariants = <T>(count: number, all: readonly T[]): T[] => all.slice(0, IS_SOAK ? undefined : count);

/** `HELIOTROPE_SEED=123` runs that seed alone. */
export const ONE_SEED = process.env.HELIOTROPE_SEED;

/** The seeds to try, given `count` for a soak run. */
export const seeds = (count: number): readonly number[] =>
  ONE_SEED === undefined ? [...Array(cases(count)).keys()] : [Number(ONE_SEED)];
