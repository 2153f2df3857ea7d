export const WINE: {
  readonly program: string;
  readonly server: string;
  /** The Windows build of Node. */
  readonly node: string;
  readonly environment: Readonly<Record<string, string>>;
};
export function hasWine(): boolean;
