/** `npm test` tries a tenth of the seeds and random cases of the long randomized tests; `npm run test:soak` tries all. */
export const IS_SOAK = process.env.HELIOTROPE_SOAK === '1';

/** The number of random cases to try, given `count` for a soak run. */
export const cases = (count: number): number => (IS_SOAK ? count : Math.max(Math.min(count, 2), Math.ceil(count / 10)));

/** `HELIOTROPE_SEED=123` runs that seed alone. */
export const ONE_SEED = process.env.HELIOTROPE_SEED;

/** The seeds to try, given `count` for a soak run. */
export const seeds = (count: number): readonly number[] =>
  ONE_SEED === undefined ? [...Array(cases(count)).keys()] : [Number(ONE_SEED)];
