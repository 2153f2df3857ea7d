/** Rules by their `outer.averaging` name. To add one, add a file and a line here (docs/guides/embedding.md#extend-heliotrope). */

export { coordinateMedian as median, trimmedMean as 'trimmed-mean' } from './coordinate.ts';
export { geometricMedian as 'geometric-median' } from './geometric-median.ts';
export { helocoMean as heloco } from './heloco.ts';
export { krum, multiKrum as 'multi-krum' } from './krum.ts';
export { mean, radialDirectionalMean as 'radial-directional' } from './mean.ts';
export { onwardsMean as onwards } from './onwards.ts';
