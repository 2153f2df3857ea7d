<script lang="ts">
  import { PROVIDERS_NOTICES } from '../../../../src/api/schemas/machine-text.ts';
  import { DATA_NOTICE } from '../../../../src/api/schemas/upload-parts.ts';
  import type { DataEntry } from '../../../../src/host/new-run/schema.ts';
  import { bytes, count, integer } from '../../../../src/util/format.ts';
  import type { Problem } from '../../data/api.ts';
  import Icon from '../../design/Icon.svelte';
  import { type ChosenFile, droppedFiles, problemIn, problemOf, removeUpload } from './client.ts';
  import FieldError from './FieldError.svelte';
  import type { NewRunForm } from './form.svelte.ts';
  import { uploadPaths } from './names.ts';
  import { loadUnfinished, saveUnfinished, signatureOf, type UploadStatus, uploadAll } from './upload.ts';

  /** Uploads data, or picks data that are already on the host. */
  const { form }: { form: NewRunForm } = $props();
  const uploads = $derived(form.stored.data?.uploads ?? null);
  /** Tenants may share a browser, and all call their folder the same. */
  const owner = $derived(form.isTenant ? form.tenant.data?.id : uploads?.folder);
  let unfinished = $derived(owner === undefined ? [] : loadUnfinished(owner));
  const isUnfinished = ({ folder, name }: DataEntry): boolean => folder === uploads?.folder && unfinished.some(([other]) => other === name);
  const entries = $derived((form.stored.data?.entries ?? []).filter((entry) => entry.kind !== 'model' && !isUnfinished(entry)));
  let progress = $state<UploadStatus & { label: string; totalBytes: number }>();
  let pause = new AbortController();
  $effect(() => () => pause.abort());
  let problem = $state.raw<Problem>();
  let isOver = $state(false);

  const CONVERSATION = '{"messages": [{"role": "user", "content": "Hi"}, {"role": "assistant", "content": "Hello!"}]}';
  const round = (size: number): string => bytes(size).replace(/\.0+ /, ' ');
  const isChosen = ({ folder, name }: DataEntry): boolean =>
    form.entries.data?.folder === folder && form.entries.data.name === name;

  /** Scrolls the list, but not the page, to the chosen row. */
  function reveal(row: HTMLElement) {
    const list = row.parentElement!;
    list.scrollTop = Math.min(row.offsetTop, Math.max(list.scrollTop, row.offsetTop + row.offsetHeight - list.clientHeight));
  }

  function choose({ folder, name }: DataEntry) {
    problem = undefined;
    form.choose({ folder, name });
  }

  /** Refuses an upload that the host would refuse, before any of it is sent. */
  function exceededLimit(files: readonly ChosenFile[], totalBytes: number): string | undefined {
    const { limits, usedBytes } = uploads!;
    const large = files.find(({ file }) => file.size > limits.fileBytes);
    if (large !== undefined) return `${large.path} has ${bytes(large.file.size)}, and the limit is ${bytes(limits.fileBytes)}.`;
    if (files.length > limits.files) return `These are ${count(files.length, 'file')}, and the limit is ${integer(limits.files)}.`;
    if (usedBytes + totalBytes <= limits.totalBytes) return undefined;
    return `These files have ${bytes(totalBytes)}, and ${bytes(Math.max(0, limits.totalBytes - usedBytes))} of upload space is left.`;
  }

  function setUnfinished(name: string, signature?: string) {
    unfinished = [...unfinished.filter(([other]) => other !== name), ...(signature === undefined ? [] : [[name, signature] as const])];
    if (owner !== undefined) saveUnfinished(owner, unfinished);
  }

  async function upload(chosen: readonly ChosenFile[]) {
    if (progress !== undefined || uploads === null || chosen.length === 0) return;
    // Hidden files, such as .DS_Store, are not data.
    const files = chosen.length === 1 ? chosen : chosen.filter(({ path }) => !/(^|\/)\./.test(path));
    const totalBytes = files.reduce((sum, { file }) => sum + file.size, 0);
    const signature = signatureOf(files);
    const begunAs = unfinished.find(([, other]) => other === signature)?.[0];
    const refusal = files.length === 0 ? 'These are only hidden files.' : begunAs === undefined ? exceededLimit(files, totalBytes) : undefined;
    const remedy = form.isTenant ? 'Delete uploads that you no longer need, or ask the operator for more space.' : 'Choose other files, or keep large data on the host: `heliotrope serve --data-root FOLDER`.';
    problem = refusal === undefined ? undefined : problemOf(refusal, remedy);
    if (problem !== undefined) return;
    progress = { label: files.length === 1 ? files[0]!.path : count(files.length, 'file'), hashedBytes: 0, sentBytes: 0, isRetrying: false, totalBytes };
    pause = new AbortController();
    const { signal } = pause;
    await form.stored.load('/v1/files');
    const taken = [...form.stored.data!.entries.map(({ name }) => name), ...unfinished.map(([name]) => name)];
    const { name, paths } = uploadPaths(files.map(({ path }) => path), taken, begunAs);
    setUnfinished(name, signature);
    try {
      await uploadAll(files.map(({ file }, i) => ({ file, path: paths[i]! })), progress, signal);
      setUnfinished(name);
    } catch (error) {
      if (!signal.aborted) problem = problemIn(error);
      // A refused upload cannot continue, and an incomplete folder would look like the whole data set.
      if (problem?.status === 400) await removeUpload(name).catch(() => {}).then(() => setUnfinished(name));
    }
    await form.stored.load('/v1/files');
    progress = undefined;
    const entry = form.stored.data?.entries.find((each) => each.folder === uploads.folder && each.name === name);
    if (problem !== undefined || signal.aborted || entry === undefined) return;
    if (entry.kind === 'model') form.chooseBase(`${entry.folder}/${name}`);
    else choose(entry);
  }

  async function discard(name: string) {
    problem = await removeUpload(name).then(() => undefined, problemIn);
    // The host may never have received a part, or may have deleted the parts after a week.
    if (problem?.status === 404) problem = undefined;
    if (problem === undefined) setUnfinished(name);
    await form.stored.load('/v1/files');
  }

  function pick({ currentTarget: input }: Event & { currentTarget: HTMLInputElement }) {
    void upload([...(input.files ?? [])].map((file) => ({ file, path: file.webkitRelativePath || file.name })));
    input.value = '';
  }

  async function drop(event: DragEvent) {
    event.preventDefault();
    isOver = false;
    if (event.dataTransfer !== null) await upload(await droppedFiles(event.dataTransfer));
  }

  async function remove(entry: DataEntry) {
    problem = undefined;
    try {
      await removeUpload(entry.name);
      if (isChosen(entry)) form.choose(null);
    } catch (error) {
      problem = problemIn(error);
    }
    await form.stored.load('/v1/files');
  }
</script>

{#if form.isTenant}
  {const providers = $derived(form.market.data?.providers)}
  <p class="notice" role="note"><Icon name="attention" /><span><strong>Before you upload:</strong> {DATA_NOTICE} {providers && PROVIDERS_NOTICES[providers]}</span></p>
{/if}
{#if uploads !== null}
  <!-- svelte-ignore a11y_no_static_element_interactions -->
  <div
    class={['drop', { over: isOver }]}
    ondragover={(event) => {
      event.preventDefault();
      isOver = true;
    }}
    ondragleave={() => (isOver = false)}
    ondrop={drop}
  >
    {#if progress === undefined}
      <p><b>Drop your data here</b></p>
      <p class="muted">Conversations (JSON Lines), text, a table (CSV, Excel, Parquet), or a folder of images with one subfolder per class</p>
      <p class="buttons">
        <label class="button">Upload files<input class="hidden-text" type="file" multiple onchange={pick} /></label>
        <label class="button">Upload a folder<input class="hidden-text" type="file" webkitdirectory onchange={pick} /></label>
      </p>
    {:else}
      <p><b>Uploading {progress.label}</b></p>
      <progress aria-label="Upload" max={progress.totalBytes} value={progress.sentBytes}></progress>
      <p class="muted">
        {#if progress.sentBytes === 0 && progress.hashedBytes < progress.totalBytes}Computing checksums: {bytes(progress.hashedBytes)}{:else}{bytes(progress.sentBytes)}{/if} of {bytes(progress.totalBytes)}
      </p>
      <p role="status">{progress.isRetrying ? 'The connection was lost. The upload continues when it returns.' : ''}</p>
      <button type="button" class="button" onclick={() => pause.abort()}>Pause upload</button>
    {/if}
    <p class="small muted">
      Up to {round(uploads.limits.fileBytes)} per file; {round(uploads.limits.totalBytes)} and {integer(uploads.limits.files)} files in all.
      {#if !form.isTenant}<br />Stored only in <code>{uploads.folder}</code>{/if}
    </p>
  </div>
{:else if entries.length === 0}
  <p class="muted">This host accepts no uploads, and its <code>--data-root</code> has no data.</p>
{/if}
{#each progress === undefined ? unfinished : [] as [name] (name)}
  <p class="notice">
    <Icon name="pause" /><span>The upload of <strong>{name}</strong> is incomplete. Choose the same files again to continue it.</span>
    <button type="button" class="quiet" aria-label="Discard {name}" onclick={() => discard(name)}>Discard</button>
  </p>
{/each}
{#if entries.length > 0}
  <ul aria-label="Data on this host">
    {#each entries as entry (`${entry.folder}/${entry.name}`)}
      <li {@attach isChosen(entry) && reveal}>
        <label title={entry.folder}>
          <input type="radio" name="data" checked={isChosen(entry)} onchange={() => choose(entry)} />
          <span class="name">{entry.name}</span>
          <span class="small muted">{entry.bytes === null ? 'folder' : bytes(entry.bytes)}</span>
        </label>
        {#if entry.folder === uploads?.folder}
          <button type="button" class="quiet" aria-label="Delete {entry.name}" onclick={() => confirm(`Delete ${entry.name} from the ${form.isTenant ? 'server' : 'host'}?`) && remove(entry)}><Icon name="remove" /></button>
        {/if}
      </li>
    {/each}
  </ul>
{/if}
<FieldError problem={problem ?? form.problemAt('data')} />
{#if form.preview === undefined}
  <details class="small">
    <summary>How to format conversations</summary>
    <p>A <code>.jsonl</code> file has one conversation per line:</p>
    <pre>{CONVERSATION}</pre>
  </details>
{/if}

<style>
  .notice {
    display: grid;
    grid-template-columns: auto minmax(0, 1fr) auto;
    align-items: start;
    gap: var(--s3);
    padding: var(--s3) var(--s4);
    border-radius: var(--radius);
    background: var(--wash);
  }
  .notice :global(svg) {
    margin-top: 0.2rem;
  }
  .drop {
    display: grid;
    justify-items: center;
    gap: var(--s2);
    padding: var(--s5);
    border: 1.5px dashed var(--line-strong);
    border-radius: calc(2 * var(--radius));
    text-align: center;
  }
  .drop p {
    max-width: 34rem;
    overflow-wrap: anywhere;
  }
  summary {
    color: var(--muted);
    cursor: pointer;
  }
  details p,
  pre {
    margin: var(--s2) 0 0;
  }
  pre {
    padding: var(--s3);
    border-radius: var(--radius);
    background: var(--wash);
    white-space: pre-wrap;
  }
  .over {
    border-color: var(--training);
    background: var(--wash);
  }
  b {
    font-size: var(--lead);
    font-weight: 600;
  }
  .buttons {
    display: flex;
    flex-wrap: wrap;
    justify-content: center;
    gap: var(--s2);
    margin: var(--s2) 0;
  }
  .button {
    position: relative;
  }
  .button:has(:focus-visible) {
    outline: 2px solid var(--training);
    outline-offset: 2px;
  }
  progress {
    width: min(100%, 24rem);
    accent-color: var(--training);
  }
  ul {
    position: relative;
    max-height: 15rem;
    overflow-y: auto;
    border: 1px solid var(--line);
    border-radius: var(--radius);
    background: var(--raised);
  }
  li {
    position: relative;
    display: flex;
    align-items: center;
    padding-right: var(--s2);
  }
  li + li {
    border-top: 1px solid var(--line);
  }
  li:has(:checked) {
    box-shadow: inset 3px 0 var(--training);
  }
  li label {
    display: flex;
    flex: 1;
    align-items: center;
    gap: var(--s3);
    min-width: 0;
    padding: var(--s2) var(--s3);
    cursor: pointer;
    white-space: nowrap;
  }
  li input {
    flex: none;
    width: 1rem;
    height: 1rem;
    margin: 0;
    accent-color: var(--training);
  }
  .name {
    overflow: hidden;
    font-weight: 500;
    text-overflow: ellipsis;
  }
</style>
