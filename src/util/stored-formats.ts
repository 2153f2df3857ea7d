import { HelioError } from './errors.ts';

/**
 * The format numbers that this release writes into what it stores. Data of releases up to 0.7.0 have none. Whoever
 * raises a number adds the step from the previous one to `src/migrations/`.
 */
export const FORMATS = { runFile: 1, preparation: 1, runState: 1 } as const;

/** @throws HelioError HELIO-3007 if a later release wrote the data */
export function requireKnownFormat(kind: keyof typeof FORMATS, format: unknown, place: string): void {
  if (typeof format === 'number' && format > FORMATS[kind])
    throw new HelioError(
      'HELIO-3007',
      `${place} has format ${format}, and this Heliotrope reads formats up to ${FORMATS[kind]}.`,
      'Install the newer Heliotrope that wrote it. Nothing was changed.',
    );
}
