/** Every optimizer by its name in the run file (`outer.optimizer`). A new one is a file of this folder and a line here (docs/design/extending.md). */

export { adam, yogi } from './adaptive.ts';
export { delayedNesterov as 'delayed-nesterov' } from './delayed-nesterov.ts';
export { momentum, nesterov } from './momentum.ts';
