import type { Site } from '../../report/api-schema.ts';
import { worstFirst } from '../../report/site-text.ts';
import type { RunSource } from './run-source.ts';

/** How good the model is at each site, whom it serves worst first. @param may whether whoever asks may know that of a site */
export const sitesOf = (source: RunSource, may: (island: string) => boolean): readonly Site[] =>
  worstFirst(source.sites().filter(({ island }) => may(island)));
