// Rights as the server lists them: those that reach a path, and those that end with a credential.
import { sh } from './dom.js'
import { post } from './api.js'
import { ask, toast } from './ask.js'

/** @type {Record<string, string>} */
export const kinds = {
  user: 'User',
  share: 'Shared with',
  link: 'Link',
  computer: 'Computer',
  app: 'App password',
  key: 'Access key',
  token: 'Token',
  public: 'Public',
  provider: 'Sign-in service',
  export: 'NFS or 9P',
  'hard-link': 'Hard link',
}

/** @param {Api.Grant} g */
export const grantee = g =>
  ((g.kind !== 'key' && g.name) || g.id || '') + (g.user && g.kind !== 'share' ? ' of ' + g.user : '')

/** @param {Api.Grant} g */
const named = g =>
  g.kind === 'share'
    ? `the share of ${g.path} with ${g.name}`
    : g.kind === 'link'
      ? `a link to ${g.path}`
      : `the ${kinds[g.kind].toLowerCase()} ${grantee(g)}`

// listed names the first rights in a sentence.
/** @param {Api.Grant[]} grants */
export const listed = grants =>
  grants.slice(0, 5).map(named).join(', ') + (grants.length > 5 ? ` and ${grants.length - 5} more` : '')

// sayEnded shows what else a revocation has ended, and passes its answer on.
/** @template {{ ended?: Api.Grant[] }} T @param {T} answer */
export function sayEnded(answer) {
  if (answer.ended?.length) toast('Also ended: ' + listed(answer.ended) + '.')
  return answer
}

// keepField asks what is to become of the rights that were made with a credential, if there are any.
/** @param {Api.Grant[] | undefined} made @returns {Field[]} */
export const keepField = made =>
  !made?.length
    ? []
    : [
        {
          name: 'keep',
          label: 'What was made with it',
          value: '',
          hint: 'That is ' + listed(made) + '.',
          choices: [
            ['', 'ends too: after a loss or theft'],
            ['keep', 'keeps working'],
          ],
        },
      ]

// askDelete deletes something that gives rights, after asking. noun is that of its command.
/**
 * @param {string} noun
 * @param {`admin/${'groups' | 'access-policies' | 'access-keys' | 'tokens'}/delete`} path
 * @param {string} name
 * @param {string} [text]
 */
export const askDelete = (noun, path, name, text) =>
  ask({
    title: `Delete the ${noun.replace('-', ' ')} ${name}`,
    text,
    label: 'Delete',
    danger: true,
    command: () => `strake ${noun} remove ${sh(name)}`,
    go: async () => sayEnded(/** @type {Partial<Api.Revoked>} */ (await post(path, { name }))),
  })
