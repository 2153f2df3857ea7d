import type { Site } from '../../report/api-schema.ts';
import { worstFirst } from '../../report/site-text.ts';
import type { RunSource } from './run-source.ts';

/** Model quality at each federation site, worst first. @param may whether the visitor may see a site */
export const sitesOf = (source: RunSource, may: (island: string) => boolean): readonly Site[] =>
  worstFirst(source.sites().filter(({ island }) => may(island)));
