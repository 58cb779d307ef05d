// The forms that add a disk, a NAS folder or a bucket, and choose the copies. The guide shows them on its
// pages, and Storage in dialogs. Each is what form and ask take.
import { h, bytes, sh } from './dom.js'
import { get, post } from './api.js'
import { toast } from './ask.js'
import { snapshotsText } from './protect.js'

const other = 'other'

/** @param {Api.Drive} d */
function added(d) {
  toast(`Added as drive ${d.name}. ${d.note || ''}`)
  return d
}

/** @param {Api.Disk} d @returns {[string, Part, boolean]} */
function diskChoice(d) {
  const said = [
    !!d.same_disk?.length &&
      !d.system &&
      h('small', `On the same disk as ${d.same_disk.join(', ')}: they fail together.`),
    d.drive && h('small.good', `In use as ${d.drive}.`),
    d.problem && h('small.warn', d.problem),
    d.note && h(d.system ? 'small.warn' : 'small', d.note),
  ]
  return [
    d.path,
    [h('b', d.mount), h('span', `${bytes(d.avail)} free of ${bytes(d.total)}`, h('small', ` · ${d.source}`)), said],
    !!(d.drive || d.problem),
  ]
}

// diskPicker is the fields that offer some disks, and any other folder: typed changes the field for that.
// pickedPath is the answer.
/** @param {Api.Disk[]} disks @param {Partial<Field>} [typed] @returns {Field[]} */
export function diskPicker(disks, typed) {
  const choices = disks.map(diskChoice)
  return [
    {
      name: 'disk',
      label: disks.every(d => d.kind === 'nas') ? 'Network folders that the server has mounted' : 'Disks of the server',
      type: 'radio',
      required: true,
      choices: [...choices, [other, h('b', 'Another folder')]],
      value: choices.every(([, , disabled]) => disabled) && other,
      rest: true,
      when: () => choices.length,
    },
    {
      name: 'path',
      label: 'Folder on the server',
      required: true,
      rest: true,
      when: v => v.disk === other,
      placeholder: '/mnt/disk2',
      ...typed,
    },
  ]
}

/** @param {Values} v */
export const pickedPath = v => (v.disk && v.disk !== other ? v.disk : v.path)

// folderForm offers the mounted disks, or with nas the network mounts.
/** @param {boolean} nas @returns {Promise<Form<Api.Drive>>} */
async function folderForm(nas) {
  const disks = (await get('admin/setup/disks')).disks.filter(d => (d.kind === 'nas') === nas)
  return {
    fields: diskPicker(disks, {
      ...(nas && { placeholder: '/mnt/nas' }),
      hint: 'Files that are there stay as they are: Strake makes a folder of its own.',
    }),
    command: v => `strake setup --${nas ? 'nas' : 'disk'} ${sh(pickedPath(v) || 'PATH')}`,
    go: async v => added(await post('admin/setup/disks', { path: pickedPath(v), nas })),
  }
}

export const diskForm = async () => ({
  title: 'Add a disk',
  label: 'Use this disk',
  text: 'A disk shows here when the server has mounted it.',
  ...(await folderForm(false)),
})

export const nasForm = async () => ({
  title: 'Add a NAS folder',
  label: 'Use this folder',
  text: 'A share of a NAS shows here when the server has mounted it, by NFS or SMB.',
  ...(await folderForm(true)),
})

// bucketForm has the fields that the chosen provider needs.
/** @param {Api.Setup} setup @returns {Question<Api.Drive>} */
export function bucketForm({ providers }) {
  /** @param {Values} v */
  const provider = v => providers.find(p => p.id === v.provider)
  const asked = providers.flatMap(p => p.fields)
  const order = ['endpoint', 'region', 'account', 'bucket', 'prefix', 'access_key', 'secret_key']
  const names = [...new Set(asked.map(f => f.name))].sort((a, b) => order.indexOf(a) - order.indexOf(b))
  /** @param {string} name */
  const secret = name => asked.some(f => f.name === name && f.secret)
  const fields = names.map(name => {
    /**
     * @template {keyof Api.ProviderField} K
     * @param {K} key
     * @returns {(v: Values) => Api.ProviderField[K] | undefined}
     */
    const of = key => v => provider(v)?.fields.find(f => f.name === name)?.[key]
    return {
      name,
      type: secret(name) ? 'password' : 'text',
      when: of('name'),
      label: of('label'),
      hint: of('hint'),
      placeholder: of('placeholder'),
      required: of('required'),
    }
  })
  return {
    title: 'Add a bucket',
    label: 'Test and add it',
    text: 'Strake writes, reads and deletes a small object to test the bucket. It stores the keys encrypted.',
    fields: [
      {
        name: 'provider',
        label: 'Provider',
        choices: providers.map(p => [p.id, p.name]),
        hint: v => provider(v)?.hint,
      },
      ...fields,
    ],
    command: v =>
      'strake setup' +
      Object.entries({ ...v, bucket: v.bucket || 'NAME' })
        .filter(([k, x]) => x && !secret(k))
        .map(([k, x]) => ` --${k.replace('_', '-')} ${sh(String(x))}`)
        .join(''),
    go: async (v, say) => {
      say('Testing the bucket…')
      return added(await post('admin/setup/bucket', { ...v, secret_key: v.secret_key?.trim() }))
    },
  }
}

/** @param {Api.Proposal} p @returns {Choice} */
export function proposalChoice(p) {
  return [
    p.id,
    [
      h('b', p.title, ' ', p.recommended && h('span.tag', 'recommended'), p.current && h('span.tag.dim', 'now')),
      h('span', p.text),
      h('small', p.space, p.cost && ' ' + p.cost),
      p.survived && h('small.good', p.survived),
      p.not_survived && h('small.warn', p.not_survived),
    ],
  ]
}

// copiesForm offers the ways to keep copies. They differ with and without the system disk. With snapshots, it offers
// those, too.
/** @param {boolean} [snapshots] @returns {Promise<Question<Api.ProposalApplied>>} */
export async function copiesForm(snapshots) {
  const leaving = await get('admin/setup/copies')
  const keeping = leaving.leave_system_disk && (await get('admin/setup/copies', { keep_system_disk: true }))
  /** @param {string} name @param {Api.Proposals} proposals @param {Field['when']} when */
  const choice = (name, { proposals, note }, when) => ({
    name,
    label: 'How your files are kept',
    type: 'radio',
    required: true,
    rest: true,
    when,
    hint: note,
    choices: proposals.map(proposalChoice),
    fold: 3,
    value: proposals.find(p => p.recommended)?.id,
  })
  /** @param {Values} v */
  const keep = v => !!keeping && !v.leave
  /** @param {Values} v */
  const id = v => (keep(v) ? v.keeping : v.id)
  return {
    title: 'Choose the copies',
    label: 'Keep my files this way',
    text: 'You can change this at any time. Strake copies what is there in the background.',
    fields: [
      keeping && { name: 'leave', label: leaving.leave_system_disk, type: 'checkbox', value: true },
      choice('id', leaving, v => !keep(v)),
      keeping && choice('keeping', keeping, keep),
      snapshots && {
        name: 'snapshots',
        label: 'Take a snapshot every hour',
        hint: snapshotsText,
        type: 'checkbox',
        value: true,
      },
    ].filter(Boolean),
    command: v =>
      `strake setup --copies ${sh(id(v) || 'recommended')}${keep(v) ? ' --keep-system-disk' : ''}${v.snapshots ? ' --snapshots' : ''}`,
    go: async v => {
      const done = await post('admin/setup/copies', { id: id(v), keep_system_disk: keep(v), snapshots: !!v.snapshots })
      toast(done.note || `${done.proposal.title}: this holds now.`)
      return done
    },
  }
}
