/**
 * Outer optimizers by their run-file name (`outer.optimizer`).
 * To add one, add a file to this folder and a line here (docs/design/extending.md).
 */

export { adam, yogi } from './adaptive.ts';
export { delayedNesterov as 'delayed-nesterov' } from './delayed-nesterov.ts';
export { momentum, nesterov } from './momentum.ts';
