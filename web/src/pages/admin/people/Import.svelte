<script lang="ts">
  import type { ClassListImport, PersonalLink } from '../../../../../src/api/schemas/administration.ts';
  import { ACTION_LABELS, importSummary, MAX_CLASS_LIST_BYTES } from '../../../../../src/api/schemas/people-text.ts';
  import { formatCredits } from '../../../../../src/market/core/ledger/money.ts';
  import { bytes } from '../../../../../src/util/format.ts';
  import { ApiError, type Problem } from '../../../data/api.ts';
  import { router } from '../../../data/router.svelte.ts';
  import { session } from '../../../data/session.ts';
  import ErrorAlert from '../../../design/ErrorAlert.svelte';
  import Icon from '../../../design/Icon.svelte';
  import NumberInput from '../../../design/NumberInput.svelte';
  import Links from './Links.svelte';
  import { aboutText, askPeople } from './people.ts';

  /** Imports a class list from a file or from pasted cells. Only the request that the preview shows can be sent. */
  const TYPING_PAUSE_MS = 300;
  const isFree = session.data?.community?.isFree === true;
  let file = $state.raw<{ name: string; content: Uint8Array }>();
  let pasted = $state('');
  let group = $state('');
  let amount = $state<number | null>(null);
  let preview = $state.raw<ClassListImport>();
  let links = $state.raw<readonly PersonalLink[]>();
  let problem = $state.raw<Problem>();
  let isBusy = $state(false);

  const base64 = $derived(btoa(Array.from(file?.content ?? new TextEncoder().encode(pasted), (byte) => String.fromCharCode(byte)).join('')));
  const request = $derived({ base64, group: group.trim() || undefined, credits: amount ? amount.toFixed(6) : undefined });
  const errors = $derived(preview?.rows.filter(({ action }) => action === 'error') ?? []);
  const unfunded = $derived(preview?.rows.filter(({ action, creditsMicro }) => action === 'create' && creditsMicro === 0).length ?? 0);
  const leave = () => router.go('/admin/people');

  async function send(isPreview: boolean): Promise<ClassListImport | undefined> {
    const sent = request;
    try {
      const result = await askPeople<ClassListImport>('POST', '/import', { ...sent, isPreview });
      if (sent === request) preview = result;
      return result;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      if (sent === request) problem = { ...error.problem, title: isPreview ? 'This list cannot be imported' : 'The import did not finish. You can repeat it safely' };
      return undefined;
    }
  }

  $effect(() => {
    preview = undefined;
    if ((request.base64 === '' && file === undefined) || Number.isNaN(amount)) return;
    problem = undefined;
    const timer = setTimeout(() => send(true), TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  });

  async function choose(input: HTMLInputElement) {
    const chosen = input.files?.[0];
    if (chosen === undefined) return;
    [file, pasted] = [undefined, ''];
    if (chosen.size <= MAX_CLASS_LIST_BYTES) file = { name: chosen.name, content: new Uint8Array(await chosen.arrayBuffer()) };
    else problem = { type: 'about:blank', status: 413, title: `${chosen.name} is larger than ${bytes(MAX_CLASS_LIST_BYTES)}`, detail: 'Remove unused columns, or split the list.' };
    // Otherwise, choosing the corrected file again would fire no event.
    input.value = '';
  }

  async function confirm() {
    [isBusy, problem] = [true, undefined];
    const invitations = (await send(false))?.invitations;
    isBusy = false;
    if (invitations?.length === 0) leave();
    else links = invitations;
  }
</script>

{#if links !== undefined}
  <Links {links} close={leave} />
{:else}
  <h1>Import a class list</h1>
  <p class="muted">
    The list needs a column <b>Name</b>, or <b>First name</b> and <b>Last name</b>. It may also have Group, Email{isFree ? ' and Account' : ', Account and Credits'}. You can import it again when it changes: nobody is added twice or removed.
  </p>
  <p class="admin-buttons">
    <label class="button"><Icon name="table" />Choose a CSV or Excel file<input class="hidden-text" type="file" accept=".csv,.tsv,.txt,.xlsx" onchange={({ currentTarget }) => choose(currentTarget)} /></label>
    {file?.name}
  </p>
  <label class="form-field">Or paste names, or cells from a spreadsheet <textarea class="field" rows="3" spellcheck="false" bind:value={pasted} oninput={() => (file = undefined)}></textarea></label>
  <div>
    <div class="form-row">
      <label class="form-field">Group <input class="field" maxlength="100" bind:value={group} /></label>
      {#if !isFree}<NumberInput label="Credits per person" min={0} max={1e6} bind:value={amount} />{/if}
    </div>
    <p class="small muted">Optional, for rows that have no value of their own.</p>
  </div>
  {#if problem !== undefined}<ErrorAlert {problem} />{/if}
  {#if preview !== undefined}
    <section aria-label="Preview">
      <div class="admin-head">
        <h2>Preview: {importSummary(preview.rows)}</h2>
        <button type="button" class="button primary" disabled={isBusy || errors.length > 0} onclick={confirm}>{isBusy ? 'Importing…' : 'Import and create links'}</button>
      </div>
      {#if errors.length > 0}<p role="alert">Correct the marked rows, and choose the list again. Nothing has been imported.</p>{/if}
      {#if !isFree && unfunded > 0}
        <p class="small">{unfunded === 1 ? '1 new account gets' : `${unfunded} new accounts get`} no credits, and cannot submit jobs until you add some.</p>
      {/if}
      {#each preview.notices as notice, i (i)}<p class="small muted">{notice}</p>{/each}
      <table class="admin-table">
        <thead><tr><th scope="col">Line</th><th scope="col">Name</th><th scope="col">Account</th>{#if !isFree}<th scope="col" class="number">Credits</th>{/if}</tr></thead>
        <tbody>
          {#each [...errors, ...preview.rows.filter(({ action }) => action !== 'error')] as row (row.line)}
            <tr>
              <td class="muted">{row.line}</td>
              <td>
                {row.displayName}
                <p class="small muted">{aboutText(row)}</p>
                {#if row.note !== null}<p class="small">{row.note}</p>{/if}
              </td>
              <td><span class={['admin-tag', { problem: row.action === 'error', good: row.action === 'create' }]}>{ACTION_LABELS[row.action]}</span></td>
              {#if !isFree}<td class="number">{row.creditsMicro === 0 ? '–' : formatCredits(row.creditsMicro)}</td>{/if}
            </tr>
          {/each}
        </tbody>
      </table>
    </section>
  {/if}
{/if}

<style>
  textarea {
    padding-block: var(--s2);
    font-weight: 400;
    resize: vertical;
  }
  label.button:has(:focus-visible) {
    outline: 2px solid var(--training);
    outline-offset: 2px;
  }
</style>
