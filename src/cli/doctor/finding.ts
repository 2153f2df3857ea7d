/** One line of `heliotrope doctor`. */
export interface Finding {
  readonly name: string;
  readonly ok: boolean;
  readonly found: string;
  /** How to fix the problem. */
  readonly fix?: string;
}
