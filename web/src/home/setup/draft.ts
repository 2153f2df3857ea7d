/** The first setup's answers, which survive a reload of the tab. Passwords and tokens are not stored. */
import type { SiteForm } from '../../../../src/energy/provider-page/site-form.ts';

const KEY = 'heliotrope-home-draft';
const SECRET = /token|password|secret|key$/i;
/** JSON has no NaN, which marks a required number that is still missing. */
const MISSING = '\u0000NaN';

export function saveDraft(form: SiteForm | undefined): void {
  const stored = (key: string, value: unknown): unknown =>
    SECRET.test(key) ? '' : Number.isNaN(value) ? MISSING : value;
  try {
    if (form === undefined) sessionStorage.removeItem(KEY);
    else sessionStorage.setItem(KEY, JSON.stringify(form, stored));
  } catch {
    // The browser forbids storage. The setup works without a draft.
  }
}

export function readDraft(): SiteForm | null {
  try {
    return JSON.parse(sessionStorage.getItem(KEY) ?? 'null', (_, value) => (value === MISSING ? Number.NaN : value));
  } catch {
    return null;
  }
}
