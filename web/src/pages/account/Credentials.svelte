<script lang="ts">
  import type { Credential, IssuedToken } from '../../../../src/api/schemas/community.ts';
  import { postJson, remove } from '../../data/api.ts';
  import { Resource } from '../../data/resource.svelte.ts';
  import Command from '../../design/Command.svelte';
  import ConfirmButton from '../../design/ConfirmButton.svelte';
  import ErrorAlert from '../../design/ErrorAlert.svelte';
  import Row from './Row.svelte';

  /** Lists, creates and revokes a tenant's tokens, browser sessions and sign-in links. */
  const TOKENS = '/v1/tenant/tokens';
  const KINDS = { token: 'token', session: 'browser session', link: 'unused link' } as const;
  const DATE = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium' });
  const heading = $props.id();
  const credentials = new Resource<readonly Credential[]>();
  let label = $state('');
  /** The server keeps only a hash of a secret, so it is shown once. */
  let issued = $state.raw<IssuedToken>();
  let link = $state<string>();
  credentials.load(TOKENS);

  async function createToken() {
    issued = await postJson<IssuedToken>(TOKENS, { name: label.trim() });
    [label, link] = ['', undefined];
    await credentials.load(TOKENS);
  }

  async function createLink() {
    ({ link } = await postJson<{ link: string }>('/v1/tenant/links', {}));
    issued = undefined;
    await credentials.load(TOKENS);
  }

  async function revoke(id: string) {
    await remove(`${TOKENS}/${encodeURIComponent(id)}`);
    if (issued?.id === id) issued = undefined;
    await credentials.load(TOKENS);
  }
</script>

<section aria-labelledby={heading}>
  <h2 id={heading}>Tokens and sessions</h2>
  <div class="buttons">
    <ConfirmButton name="New token" icon="next" question="Create a token?" consequence="A token gives a program full access to your account for one year." act={createToken}>
      <label class="form-field">Token name <input class="field" required maxlength="100" pattern=".*\S.*" bind:value={label} /></label>
    </ConfirmButton>
    <ConfirmButton name="New sign-in link" icon="next" question="Create a sign-in link?" consequence="It signs in one browser or terminal, and is valid for one hour." act={createLink} />
  </div>
  <div class="secret" role="status">
    {#if issued !== undefined}
      <p>Copy the token now. It is not shown again.</p>
      <Command text={issued.token} />
      <p class="small muted">For an OpenAI client, use it as the API key, with the base URL <code>{location.origin}/openai/v1</code>.</p>
    {:else if link !== undefined}
      <p>Open this link in the other browser:</p>
      <Command text={link} />
      <p>Or sign in a terminal:</p>
      <Command text="heliotrope login '{link}'" />
    {/if}
  </div>
  {#if credentials.problem !== undefined}<ErrorAlert problem={credentials.problem} />{/if}
  <ul>
    {#each credentials.data ?? [] as { id, kind, name, createdAtS, expiresAtS } (id)}
      <Row {name} note="{KINDS[kind]}, {DATE.format(1_000 * createdAtS)} to {DATE.format(1_000 * expiresAtS)}">
        <ConfirmButton
          name="Revoke"
          icon="remove"
          danger
          question="Revoke {name}?"
          consequence={kind === 'session' ? 'That browser is signed out. It may be this one.' : 'It stops working at once.'}
          act={() => revoke(id)}
        />
      </Row>
    {/each}
  </ul>
</section>

<style>
  .buttons {
    display: flex;
    flex-wrap: wrap;
    gap: var(--s2);
    margin-top: var(--s3);
  }
  .secret {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    justify-items: start;
    gap: var(--s2);
    margin: var(--s3) 0;
  }
</style>
