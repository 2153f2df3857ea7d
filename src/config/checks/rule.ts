/** A rule against conflicting settings: whether it is violated, the problem and the remedy. */
export interface Rule {
  readonly broken: boolean;
  readonly what: string;
  readonly remedy: string;
}
