import { createRequire } from 'node:module';

/**
 * Loads a dependency when it is first used, also from synchronous code. It then stays out of the bundles that every
 * process reads at start-up. For packages that are large, and that most runs do not need.
 *
 * @example const tar = lazyPackage<typeof import('tar')>('tar');
 */
export function lazyPackage<Package>(name: string): () => Package {
  let loaded: Package | undefined;
  return () => (loaded ??= createRequire(import.meta.url)(name) as Package);
}
