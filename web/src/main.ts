import { mount } from 'svelte';
import { machineCodeIn } from '../../src/market/agents/machine-link.ts';
import App from './App.svelte';
import { signIn } from './data/api.ts';
import { router } from './data/router.svelte.ts';
import './design/tokens.css';
import './design/base.css';

/** Sign in with the one-time code from the link that the CLI prints, and remove the code from the browser history. */
const codeIn = (hash: string): string | null => new URLSearchParams(hash.slice(1)).get('open');
const machineCode = machineCodeIn(location.hash);
// Pasting a link into a tab that already shows its page changes only the fragment.
addEventListener('hashchange', () => {
  if (codeIn(location.hash) !== null || machineCodeIn(location.hash) !== machineCode) location.reload();
});
const code = codeIn(location.hash);
if (code !== null) {
  history.replaceState(null, '', location.pathname + location.search);
  await signIn(code);
}
const target = document.getElementById('app')!;
if (machineCode === undefined) {
  router.read();
  mount(App, { target });
} else {
  const props = { code: machineCode };
  void import('./invitation/Invitation.svelte').then((page) => mount(page.default, { target, props }));
}
