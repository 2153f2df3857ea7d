/** Optimizers by their `outer.optimizer` name. To add one, add a file and a line here (docs/guides/embedding.md#extend-heliotrope). */

export { adam, yogi } from './adaptive.ts';
export { delayedNesterov as 'delayed-nesterov' } from './delayed-nesterov.ts';
export { momentum, nesterov } from './momentum.ts';
