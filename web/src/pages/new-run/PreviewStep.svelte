<script lang="ts">
  import { count, integer } from '../../../../src/util/format.ts';
  import Icon from '../../design/Icon.svelte';
  import Message from '../../design/Message.svelte';
  import Scroll from '../../design/Scroll.svelte';
  import type { NewRunForm } from './form.svelte.ts';
  import Tokens from './Tokens.svelte';

  /** How the host read the data. */
  const { form }: { form: NewRunForm } = $props();
  const { preview } = $derived(form);
  const notices = $derived([...(form.draft?.notices ?? []), ...(preview?.notices ?? [])]);
  const ROLES = { feature: 'Feature', target: 'Target', ignored: 'Ignored' } as const;

  function paint(canvas: HTMLCanvasElement, { width, rgba }: { width: number; rgba: string }) {
    const pixels = Uint8ClampedArray.from(atob(rgba), (character) => character.charCodeAt(0));
    canvas.getContext('2d')?.putImageData(new ImageData(pixels, width), 0, 0);
  }
</script>

{#if preview === undefined}
  <p class="empty muted">
    {#if form.isReading}Reading the data{form.base ? ' and the base model, which may have to be downloaded' : ''}…{:else if form.failure !== undefined}Fix the error to see how the data are read.{:else}Your data appear here as the model will receive them.{/if}
  </p>
  <!-- The guessed target may be the cause of the error. -->
  {#if form.failure?.field === 'data' && /\.(csv|tsv|xlsx|parquet)$/i.test(form.entries.data?.name ?? '')}
    <div class="above">
      <label>Column to predict <input class="field" value={form.entries.target} onchange={({ currentTarget }) => (form.entries.target = currentTarget.value)} /></label>
    </div>
  {/if}
{:else}
  {const { sample, training, validation } = $derived(preview)}
  <div class="sample" aria-busy={form.isReading}>
    {#if form.failure !== undefined}<p class="small muted">This preview is from before the error.</p>{/if}
    {#if sample.kind === 'table'}
      <div class="above">
        <p>{count(training, 'row')} for training, {integer(validation)} for validation.</p>
        <label>
          Column to predict
          <select class="field" value={form.entries.target || sample.columns.find(({ role }) => role === 'target')?.name} onchange={({ currentTarget }) => (form.entries.target = currentTarget.value)}>
            {#each sample.columns as { name }, i (i)}<option value={name}>{name}</option>{/each}
          </select>
        </label>
      </div>
      <div class="columns">
        <Scroll label="Columns">
          <table>
            <thead>
              <tr><th scope="col">Column</th><th scope="col">Role</th><th scope="col">Read as</th><th scope="col">First values</th><th scope="col" class="number">Missing</th></tr>
            </thead>
            <tbody>
              {#each sample.columns as { name, role, description, missing, examples }, i (i)}
                <tr class={role}>
                  <th scope="row">{name}</th>
                  <td><span class="role">{ROLES[role]}</span></td>
                  <td>{description}</td>
                  <td class="muted">{examples.map((cell) => cell || '–').join(' · ')}</td>
                  <td class="number">{missing === 0 ? '–' : integer(missing)}</td>
                </tr>
              {/each}
            </tbody>
          </table>
        </Scroll>
      </div>
    {:else if sample.kind === 'images'}
      <p>
        {count(training, 'image')} for training, {integer(validation)} for validation, read as {sample.width} × {sample.height} pixels in
        {sample.channels === 1 ? 'grayscale' : 'color'}.
      </p>
      <ul class="classes">
        {#each sample.classes.filter(({ images }) => images.length > 0) as { name, count: examples, images } (name)}
          <li>
            <p><b>{name}</b> <span class="small muted">{count(examples, 'image')}</span></p>
            <div role="img" aria-label="First images of {name}">
              {#each images as image (image)}<canvas width={image.width} height={image.height} {@attach (canvas) => paint(canvas, image)}></canvas>{/each}
            </div>
          </li>
        {/each}
      </ul>
      {#if sample.classes.at(-1)?.images.length === 0}<p class="small muted">There are {integer(sample.classes.length)} classes in all.</p>{/if}
    {:else}
      <p>
        About {count(training, 'token')} for training, {integer(validation)} for validation.
        <span class="muted">The model learns to predict the marked tokens.</span>
      </p>
      <Tokens documents={sample.documents} noun={sample.kind === 'text' ? 'Document' : 'Conversation'} />
    {/if}
    {#each notices as notice, i (i)}<p class="notice small"><Icon name="attention" /><span><Message text={notice} /></span></p>{/each}
  </div>
{/if}

<style>
  .empty {
    padding: var(--s6) var(--s4);
    border-radius: var(--radius);
    background: var(--wash);
    text-align: center;
  }
  .sample {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s3);
  }
  .above,
  .above label {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    justify-content: space-between;
    gap: var(--s2) var(--s3);
  }
  select {
    max-width: 12rem;
  }
  .columns :global(.scroll) {
    max-height: 26rem;
    font-size: var(--small);
  }
  table {
    min-width: 36rem;
  }
  tbody th {
    color: var(--ink);
    font-weight: 600;
  }
  .ignored,
  .ignored th {
    color: var(--muted);
  }
  .target .role {
    padding: 0.1em var(--s2);
    border-radius: 1em;
    background: var(--training);
    color: var(--page);
    font-weight: 600;
  }
  .classes {
    display: grid;
    grid-template-columns: repeat(auto-fill, minmax(min(19rem, 100%), 1fr));
    gap: var(--s3) var(--s5);
    overflow-wrap: anywhere;
  }
  .classes div {
    display: grid;
    grid-template-columns: repeat(6, 1fr);
    gap: var(--s1);
    margin-top: var(--s1);
  }
  canvas {
    width: 100%;
    border-radius: 3px;
    image-rendering: pixelated;
  }
  .notice {
    display: flex;
    gap: var(--s2);
    overflow-wrap: anywhere;
  }
  .notice :global(svg) {
    margin-top: 0.1rem;
    color: var(--muted);
  }
</style>
