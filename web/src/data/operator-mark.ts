/** Remembers that a community's operator uses this browser. A script cannot read the session's cookie. */

const KEY = 'operator';

export function markOperator(isOperator: boolean): void {
  try {
    if (isOperator) localStorage.setItem(KEY, '1');
    else localStorage.removeItem(KEY);
  } catch {
    // Without storage, a link signs in without a question.
  }
}

/** Asks before a sign-in link ends the operator's session. */
export function mayReplaceOperator(): boolean {
  try {
    if (localStorage.getItem(KEY) === null) return true;
  } catch {
    return true;
  }
  return confirm(
    "You are signed in as the operator. A tenant's link signs you out, and works only once. Use this link here?",
  );
}
