// The disks of a volume, which virtual machines attach by NBD.
import { h, bytes, table, sh } from './dom.js'
import { post } from './api.js'
import { ask } from './ask.js'
import { act } from './page.js'

/** @param {Api.Device[]} disks @param {string} flag names the volume in a command */
export function diskTable(disks, flag) {
  return table(
    ['Disk', 'Size', 'Attached', 'Admits', ''],
    disks.map(d => [
      d.name,
      bytes(d.size),
      d.use ? 'yes' : 'no',
      d.exclusive ? 'one machine' : 'several machines',
      h('button', { onclick: act(() => setSharing(d, flag)) }, d.exclusive ? 'Make shared…' : 'Make exclusive…'),
    ]),
  )
}

/** @param {string} volume @param {string} flag */
export function makeDisk(volume, flag) {
  return ask({
    title: `New disk in ${volume}`,
    label: 'Make it',
    text: 'One machine at a time can attach it by NBD. It takes space as it is written.',
    fields: [
      { name: 'name', label: 'Name', required: true, rest: true },
      {
        name: 'size',
        label: 'Size in GiB',
        required: true,
        check: x => (/^[1-9]\d{0,5}$/.test(x) ? '' : 'Enter a whole number, such as 100.'),
      },
    ],
    command: x => `strake nbd create ${sh(x.name || 'NAME')} ${sh(`${x.size || 100}GiB`)} --exclusive${flag}`,
    go: x => post('admin/devices', { volume, name: x.name, size: Number(x.size) * 2 ** 30, exclusive: true }),
  })
}

/** @param {Api.Device} d @param {string} flag */
function setSharing(d, flag) {
  const sharing = d.exclusive ? 'shared' : 'exclusive'
  return ask({
    title: `Make ${d.name} ${sharing}`,
    label: `Make it ${sharing}`,
    danger: d.exclusive,
    text: d.exclusive
      ? 'Several machines can then attach it at once, which corrupts a file system such as ext4.'
      : 'A second machine is then refused. Those that are attached now stay attached.',
    command: () => `strake nbd set ${sh(d.name)} --${sharing}${flag}`,
    go: () => post('admin/devices/set', { volume: d.volume, name: d.name, exclusive: !d.exclusive }),
  })
}
