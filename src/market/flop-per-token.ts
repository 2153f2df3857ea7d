/** Training FLOPs per token: 2 per parameter forward and 4 backward (Kaplan et al. 2020, section 2.1). */
export const flopPerTokenOf = (parameters: number): number => 6 * parameters;
