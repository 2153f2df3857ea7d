/**
 * The invitation in the page's URL: /join/RUN#fingerprint=…&invitation=…. Browsers do not send the fragment with a
 * request; the page passes the invitation only to the host.
 */
export interface JoinLink {
  readonly run: string;
  readonly invitation: string | null;
}

const LINK_KEY = 'heliotrope.link';

/** Reads the link from the URL, or falls back to the last one used: a home screen shortcut opens /join without it. */
export function readJoinLink(
  { pathname, hash }: Pick<Location, 'pathname' | 'hash'>,
  storage: BrowserStorage = browserStorage,
): JoinLink | undefined {
  const run = /^\/join\/([A-Za-z0-9][A-Za-z0-9._-]{0,95})\/?$/.exec(pathname)?.[1];
  if (run === undefined) return storage.read<JoinLink>(LINK_KEY);
  const invitation = new URLSearchParams(hash.slice(1)).get('invitation');
  if (invitation === null) {
    const before = storage.read<JoinLink>(LINK_KEY);
    return before?.run === run ? before : { run, invitation: null };
  }
  const link = { run, invitation: invitation === 'none' ? null : invitation };
  storage.write(LINK_KEY, link);
  return link;
}

/** Persistent browser storage. A private window may store nothing. */
export interface BrowserStorage {
  read<T>(name: string): T | undefined;
  write(name: string, value: unknown): void;
}

export const browserStorage: BrowserStorage = {
  read<T>(name: string): T | undefined {
    try {
      const text = localStorage.getItem(name);
      return text === null ? undefined : (JSON.parse(text) as T);
    } catch {
      return undefined;
    }
  },
  write(name, value) {
    try {
      localStorage.setItem(name, JSON.stringify(value));
    } catch {
      // Storage is unavailable; the value is not remembered.
    }
  },
};
