/** A contradiction of settings that is refused: what is wrong, and what to do. */
export interface Rule {
  readonly broken: boolean;
  readonly what: string;
  readonly remedy: string;
}
